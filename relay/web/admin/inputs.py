"""The base of the models for the API's parameters and bodies, and the kinds of fields that several of them have."""

import re
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, ClassVar, Self, TypeVar

import pydantic
from pydantic import AfterValidator, BeforeValidator, Field, GetPydanticSchema, WithJsonSchema

from relay.errors import InvalidFieldError
from relay.model.delivery import MAX_ID

T = TypeVar("T")

# Our words for pydantic's types of errors, whose own messages speak of Python.
_SENTENCES = {
    "missing": "is required",
    "string_type": "expected text",
    "bool_type": "expected true or false",
    "int_type": "expected a number",
    "list_type": "expected a list",
    "dict_type": "expected an object",
    "is_instance_of": "expected an object",
    "greater_than_equal": "expected at least {ge}",
    "less_than_equal": "expected at most {le}",
    "too_short": "expected at least {min_length} item",
    "too_long": "expected at most {max_length} items",
    "value_error": "{error}",
}
# PostgreSQL cannot store NUL characters or surrogates.
_TEXT = re.compile(r"[^\0\ud800-\udfff]{0,1000}")
_NAME = re.compile(r"[^\x00-\x1f\x7f]{0,80}")
# The filters whose field has another name in a response.
_FILTER_OF = {"entity_key": "entity", "idempotency_key": "key"}
#: The fields by which other changes select some of a destination's jobs.
SELECTION_FIELDS = ("ids", "topic", "entity", "since", "until", "limit")


class Input(pydantic.BaseModel):
    """The parameters of a request's path and query, or its JSON body. The docstring of a field is public."""

    model_config = pydantic.ConfigDict(strict=True, frozen=True, defer_build=True, use_attribute_docstrings=True)

    #: The fields of other routes that this one refuses, since it would change more than a client means with them.
    rejected_fields: ClassVar[tuple[str, ...]] = ()

    @classmethod
    def field_names(cls) -> list[str]:
        """Returns the names of the fields as a client writes them."""
        return [field.alias or name for name, field in cls.model_fields.items()]

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Self:
        """Returns the validated input. Raises InvalidFieldError for its first invalid field."""
        if refused := [name for name in cls.rejected_fields if given.get(name) and name not in cls.field_names()]:
            raise InvalidFieldError(refused[0], "not a field of this route, which would change more than that")
        try:
            return cls.model_validate(given)
        except pydantic.ValidationError as invalid:
            error = invalid.errors()[0]
        field, *within = error["loc"]
        sentence = _SENTENCES.get(error["type"], "is not valid").format_map(error.get("ctx", {}))
        # For `int | float`, the location names the first alternative instead.
        if within and error["type"] != "int_type":
            sentence += " in each item" if isinstance(within[0], int) else " in each value"
        raise InvalidFieldError(str(field), sentence)


class FilterParams(Input):
    """The parameters of a list of jobs. A filter also gets the value of the field with its name in the response."""

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Self:
        """Like `Input.read`. Also raises InvalidFieldError if the two names of a filter have different values."""
        merged = dict(given)
        for alias, name in _FILTER_OF.items():
            if value := given.get(alias):
                if (given.get(name) or value) != value:
                    raise InvalidFieldError(alias, f"differs from {name}, which is the same filter")
                merged[name] = value
        return super().parse(merged)


def schema_doc(description: str | None = None, **keywords: Any) -> Any:
    """Returns a description and keywords of JSON Schema that appear in the document, and that pydantic does not check.

    They are for rules that the code behind a route enforces, because the dashboard, portal or a command has them too.
    """
    return Field(json_schema_extra=keywords | ({"description": description} if description else {}))


def choices(names: Iterable[str]) -> WithJsonSchema:
    """Returns the values of a parameter for the document. As with `documented`, the code behind the route checks."""
    return WithJsonSchema({"enum": list(names)})


def _integer(value: object) -> int:
    digits = str(value) if isinstance(value, int | str) else ""
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20):
        raise ValueError("expected a positive integer of at most 19 digits")
    return int(digits)


def _bigint(number: int) -> int:
    # As a constraint, this bound would appear in the document, where clients in JavaScript would round it.
    if number > MAX_ID:
        raise ValueError(f"expected at most {MAX_ID}")
    return number


def _text(text: str) -> str:
    if not _TEXT.fullmatch(text):
        raise ValueError("expected at most 1,000 characters, without NUL characters or surrogates")
    return text


def _name(text: str) -> str:
    if not _NAME.fullmatch(text.strip()):
        raise ValueError("expected at most 80 characters on one line")
    return text


#: An integer may also be sent as text, but only in plain digits.
DIGITS = BeforeValidator(_integer)
#: A field that is None if it is left out. A client cannot send null for it.
Omissible = Annotated[T | None, GetPydanticSchema(lambda kind, schema_of: schema_of(kind)["schema"])]

PositiveBigint = Annotated[int, Field(ge=1), DIGITS, AfterValidator(_bigint)]
Text = Annotated[str, AfterValidator(_text)]
DryRun = Annotated[bool, schema_doc("Report what would change, and change nothing.")]
Why = Annotated[Text, schema_doc("The reason, recorded in the audit log.", maxLength=1000)]
By = Annotated[
    Text, AfterValidator(_name), schema_doc("Who makes the change, for the audit log; not verified.", maxLength=80)
]
Cursor = Annotated[str, schema_doc("`cursor` of the previous page.")]
Since = Annotated[str, schema_doc("Inserted since: ISO 8601, or an age such as 30m, 2h, 7d.")]
Until = Annotated[str, schema_doc("Inserted until, in the same formats. A date includes its day.")]
EntityKey = Annotated[str, schema_doc("The same as `entity`.")]
IdempotencyKey = Annotated[str, schema_doc("The same as `key`, but never taken for a job's id.")]
TOPIC = schema_doc("A topic, or a pattern such as `order.*`.")


class IdParams(Input):
    """The path of one job or replay."""

    id: PositiveBigint


class ChangeBody(Input):
    """The body of a change that its path describes."""

    dry_run: DryRun = False
    why: Why = ""
    by: By = ""
