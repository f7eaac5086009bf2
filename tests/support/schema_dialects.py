"""Schemas as OpenAPI 3.0 documents and Pydantic write them, with payloads that their authors mean to allow and reject.

TypeScript can detect the mistake in each invalid payload, so the same cases also test generated types.
"""

from typing import Annotated, Any, Literal, NamedTuple

from pydantic import BaseModel, Field, SecretStr, TypeAdapter, computed_field

STRING = {"type": "string"}
CARD, TRANSFER = {"method": "Card", "last4": "4242"}, {"method": "Transfer", "iban": "DE02"}
PAYMENTS = [CARD, TRANSFER], [CARD | {"method": "Transfer"}, CARD | {"method": "Cash"}, {"last4": "4242"}]


class Case(NamedTuple):
    schema: dict[str, Any]
    valid: list[Any]
    invalid: list[Any]


def record(**fields: Any) -> dict[str, Any]:
    """Returns the schema of an object that requires all of `fields`."""
    return {"type": "object", "required": list(fields), "properties": fields}


def _ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


def _document(root: dict[str, Any], **schemas: Any) -> dict[str, Any]:
    return root | {"components": {"schemas": schemas}}


def _discriminator(**mapping: str) -> dict[str, Any]:
    return {"discriminator": {"propertyName": "method", **({"mapping": mapping} if mapping else {})}}


def _renamed(payloads: list[dict[str, str]], **tags: Any) -> list[dict[str, Any]]:
    return [each | {"method": tags.get(each["method"], each["method"])} for each in payloads if "method" in each]


def _variants(card: Any, transfer: Any) -> dict[str, Any]:
    return {"Card": record(method=card, last4=STRING), "Transfer": record(method=transfer, iban=STRING)}


class Card(BaseModel):
    method: Literal["card", "debit"] = "card"
    last4: str


class Transfer(BaseModel):
    method: Literal["transfer"]
    iban: str


class Order(BaseModel):
    payment: Annotated[Card | Transfer, Field(discriminator="method")] | None
    saved: Card | None = None
    currency: str = "EUR"
    metadata: dict[str, Any] = {}


class Account(BaseModel):
    token: SecretStr

    @computed_field  # type: ignore[prop-decorator]
    @property
    def label(self) -> str:
        return "a"


class First(BaseModel):
    version: Literal[1]
    a: str


class Second(BaseModel):
    version: Literal[2]
    b: str


class AliasedCard(BaseModel):
    payment_method: Literal["Card"] = Field(serialization_alias="method")
    last4: str


class AliasedTransfer(BaseModel):
    payment_method: Literal["Transfer"] = Field(serialization_alias="method")
    iban: str


class Instant(Transfer):
    speed: Literal["instant"]


class Standard(Transfer):
    speed: Literal["standard"]
    days: int


_Nested = Annotated[Annotated[Instant | Standard, Field(discriminator="speed")] | Card, Field(discriminator="method")]
_MEMBERS = [_ref("Card"), _ref("Transfer")]
_UNION = {"oneOf": _MEMBERS, **_discriminator()}
_OPEN = _variants(STRING, STRING)
_SHARED = {"type": "string", "enum": ["card", "transfer"]}
_LOWERCASE = [_renamed(each, Card="card", Transfer="transfer") for each in PAYMENTS]
_BASE = record(method=STRING) | _discriminator()
_LISTING_BASE = _BASE | _discriminator(Card="Card", Transfer="Transfer")
_SUBTYPES = {
    "Card": {"allOf": [_ref("Payment"), record(last4=STRING)]},
    "Transfer": {"allOf": [_ref("Payment"), record(iban=STRING)]},
}
_IN_FIELD = [[{"a": each} for each in payloads] for payloads in PAYMENTS]

CASES = {
    "no mapping": Case(_document(_UNION, **_variants({"const": "Card"}, {"const": "Transfer"})), *PAYMENTS),
    "tags only in the names": Case(_document(_UNION, **_OPEN), *PAYMENTS),
    "tags that differ from the names": Case(
        _document(_UNION, **_variants({"enum": ["card"]}, {"enum": ["transfer"]})), *_LOWERCASE
    ),
    "mapping by name": Case(_document(_UNION | _discriminator(Card="Card", Transfer="Transfer"), **_OPEN), *PAYMENTS),
    "partial mapping": Case(
        _document(_UNION | _discriminator(card=_ref("Card")["$ref"]), **_OPEN),
        _renamed(PAYMENTS[0], Card="card"),
        [CARD],
    ),
    "shared enum": Case(
        _document(_UNION | _discriminator(card="Card", transfer="Transfer"), **_variants(_SHARED, _SHARED)), *_LOWERCASE
    ),
    "shared enum without a mapping": Case(_document(_UNION, **_variants(_SHARED, _SHARED)), _LOWERCASE[0], [CARD]),
    "discriminator on anyOf": Case(_document({"anyOf": _MEMBERS, **_discriminator()}, **_OPEN), *PAYMENTS),
    "variant used elsewhere": Case(
        _document(record(a=_UNION, b=_ref("Card")), **_OPEN),
        [{"a": CARD, "b": CARD | {"method": "any"}}],
        [{"a": CARD | {"method": "any"}, "b": CARD}],
    ),
    "extended union": Case(
        _document({"allOf": [_ref("Payment"), record(id=STRING)]}, Payment=_UNION, **_OPEN),
        [each | {"id": "1"} for each in PAYMENTS[0]],
        [CARD, *(each | {"id": "1"} for each in PAYMENTS[1])],
    ),
    "inheritance": Case(_document(_ref("Payment"), Payment=_LISTING_BASE, **_SUBTYPES), *PAYMENTS),
    "inheritance with a mapping": Case(
        _document(_ref("Payment"), Payment=_BASE | _discriminator(card="Card", transfer="Transfer"), **_SUBTYPES),
        *_LOWERCASE,
    ),
    "base lists its subtypes": Case(_document(_ref("Payment"), Payment=_BASE | _UNION, **_SUBTYPES), *PAYMENTS),
    "union of subtypes": Case(_document({"oneOf": _MEMBERS}, Payment=_BASE, **_SUBTYPES), *PAYMENTS),
    "one subtype": Case(
        _document(_ref("Card"), Payment=_BASE | _discriminator(Transfer="Transfer"), **_SUBTYPES), [CARD], PAYMENTS[1]
    ),
    "subtype without a name": Case(_document(_SUBTYPES["Card"], Payment=_BASE), [CARD], [TRANSFER]),
    "two levels of inheritance": Case(
        _document(
            _ref("Payment"),
            Payment=_BASE | _discriminator(Card="Card", Transfer="Transfer", Debit="Debit"),
            **_SUBTYPES,
            Debit={"allOf": [_ref("Card"), record(pin=STRING)]},
        ),
        [CARD, TRANSFER, CARD | {"method": "Debit", "pin": "1"}],
        [CARD | {"method": "Debit"}],
    ),
    "nullable base": Case(
        _document(record(a={"allOf": [_ref("Payment")], "nullable": True}), Payment=_LISTING_BASE, **_SUBTYPES),
        [{"a": None}, *_IN_FIELD[0]],
        _IN_FIELD[1],
    ),
    "nullable": Case(
        _document(
            record(
                a=STRING | {"nullable": True, "example": "x"},
                b=STRING | {"enum": ["x"], "nullable": True},
                c=_ref("Name") | {"nullable": True},
                d={"oneOf": [STRING, {"type": "integer"}], "nullable": True},
                e=STRING | {"nullable": False},
            ),
            Name=STRING,
        ),
        [dict.fromkeys("abcd") | {"e": "x"}, dict.fromkeys("abcde", "x")],
        [dict.fromkeys("abcde"), dict.fromkeys("abcde", "y")],
    ),
    "access modes": Case(
        _document(
            {"allOf": [record(id=STRING | {"readOnly": True}, pin=_ref("Pin")), {"required": ["pin"]}]},
            Pin=STRING | {"writeOnly": True},
        ),
        [{"id": "1"}, {"id": "1", "pin": "2"}],
        [{}],
    ),
    "variants with write-only fields": Case(
        {"oneOf": [record(pin=STRING | {"writeOnly": True}), record(id=STRING)]}, [{"id": "1"}, {"pin": "1"}], [1]
    ),
    "boolean bounds": Case(
        {"type": "number", "minimum": 0, "exclusiveMinimum": True, "maximum": 1, "exclusiveMaximum": False}, [1], [""]
    ),
    "tuple without a draft": Case({"type": "array", "items": [STRING, {"type": "integer"}]}, [["a", 1]], [[1, "a"]]),
    "default": Case({"type": "object", "properties": {"a": STRING | {"default": "x"}}}, [{}], [{"a": 1}]),
    "free-form object": Case(record(a={"type": "object"}), [{"a": {"b": 1}}], [{"a": 1}]),
    "fields next to a reference": Case(
        _document(_ref("Id") | record(a=STRING), Id=record(id=STRING)), [{"id": "1", "a": "x"}], [{"id": "1"}]
    ),
    "fields next to anyOf": Case(
        record(id=STRING) | {"anyOf": [record(a=STRING), record(b=STRING)]},
        [{"id": "1", "a": "x"}],
        [{"id": "1"}, {"a": "x"}],
    ),
    "Pydantic union": Case(
        Order.model_json_schema(),
        [
            {"payment": None, "saved": {"last4": "1"}, "metadata": {"a": 1}},
            {"payment": CARD | {"method": "debit"}},
            {"payment": TRANSFER | {"method": "transfer"}},
        ],
        [{"payment": CARD}, {"payment": CARD | {"method": "transfer"}}],
    ),
    "Pydantic serialization": Case(
        Account.model_json_schema(mode="serialization"),
        [Account(token=SecretStr("a")).model_dump(mode="json")],
        [{"token": "a"}],
    ),
    "Pydantic integer tags": Case(
        TypeAdapter(Annotated[First | Second, Field(discriminator="version")]).json_schema(),
        [{"version": 1, "a": "x"}, {"version": 2, "b": "x"}],
        [{"version": "1", "a": "x"}, {"version": 2, "a": "x"}],
    ),
    "Pydantic nested union": Case(
        TypeAdapter(_Nested).json_schema(),
        [CARD | {"method": "card"}, {"method": "transfer", "iban": "a", "speed": "instant"}],
        [{"method": "transfer", "iban": "a", "speed": "standard"}],
    ),
}

_CASH = {"method": "Cash", "till": "1"}
_NULLABLE = {"nullable": True}
CASES |= {
    "base without a mapping": Case(_document(_ref("Payment"), Payment=_BASE, **_SUBTYPES), [{"method": "Cash"}], [{}]),
    "base and one of its subtypes": Case(
        _document(record(a=_ref("Payment"), b=_ref("Card")), Payment=_BASE, **_SUBTYPES),
        [{"a": {"method": "Transfer"}, "b": CARD}],
        [{"a": {"method": "Transfer"}, "b": CARD | {"method": "Transfer"}}],
    ),
    "subtype with an unused subtype": Case(
        _document(_ref("Card"), Payment=_BASE, **_SUBTYPES, Debit={"allOf": [_ref("Card")]}),
        [CARD, CARD | {"method": "Debit"}],
        [{"method": "Card"}],
    ),
    **{
        f"base extended by {name}": Case(
            _document({"allOf": [_ref("Payment"), _ref("Cash")]}, Payment=base, Cash=cash, **_SUBTYPES), [_CASH], [CARD]
        )
        for name, base, cash in [
            ("a reference", _BASE, record(till=STRING)),
            ("a reference despite a mapping", _LISTING_BASE, record(till=STRING)),
            ("a union", _LISTING_BASE, {"oneOf": [record(till=STRING), record(safe=STRING)]}),
        ]
    },
    **{
        f"oneOf with {name}": Case(
            _document(record(a={"oneOf": members}), Name=STRING | _NULLABLE), [{"a": None}, {"a": "x"}], [{"a": True}]
        )
        for name, members in {
            "nullable and null": [STRING | _NULLABLE, {"type": "null"}],
            "a nullable reference and null": [_ref("Name"), {"type": "null"}],
            "two nullable members": [STRING | _NULLABLE, {"type": "integer"} | _NULLABLE],
            "a nested nullable member": [{"anyOf": [_ref("Name"), {"type": "integer"}]}, {"type": "null"}],
        }.items()
    },
    "tagged union of nullable variants": Case(
        _document(record(a=_UNION), **{name: each | _NULLABLE for name, each in _OPEN.items()}),
        [{"a": None}, *_IN_FIELD[0]],
        _IN_FIELD[1],
    ),
}

_MAPPED_UNION = _UNION | _discriminator(card="Card", transfer="Transfer")
CASES |= {
    **{
        f"mapped union of subtypes of a base with {name}": Case(
            _document(_MAPPED_UNION, Payment=base, **_SUBTYPES), _LOWERCASE[0], [CARD, TRANSFER, *_LOWERCASE[1]]
        )
        for name, base in {
            "no mapping": _BASE,
            "a partial mapping": _BASE | _discriminator(card="Card"),
            "a list": _BASE | _UNION,
        }.items()
    },
    "base that lists itself": Case(
        _document(_ref("Payment"), Payment=_BASE | _discriminator(Payment="Payment", Card="Card"), **_SUBTYPES),
        [{"method": "Payment"}, CARD],
        [{"method": "Card"}],
    ),
    "subtype that an unused union maps": Case(
        _document(_ref("Card"), Payment=_BASE, Unused=_MAPPED_UNION, **_SUBTYPES), [CARD | {"method": "card"}], [CARD]
    ),
    "mapped subtype that an unused union also maps": Case(
        _document(
            _ref("Card"),
            Payment=_BASE | _discriminator(card="Card", transfer="Transfer"),
            Unused=_UNION | _discriminator(internal="Card"),
            **_SUBTYPES,
        ),
        [CARD | {"method": "card"}],
        [CARD | {"method": "internal"}],
    ),
    "unions that map one tag to different subtypes": Case(
        _document(
            record(**{name: {"oneOf": [_ref(name)], **_discriminator(main=name)} for name in _SUBTYPES}),
            Payment=_BASE,
            **_SUBTYPES,
        ),
        [{"Card": CARD | {"method": "main"}, "Transfer": TRANSFER | {"method": "main"}}],
        [{"Card": CARD, "Transfer": TRANSFER}],
    ),
}

_Aliased = Annotated[AliasedCard | AliasedTransfer, Field(discriminator="payment_method")]
CASES |= {
    "Pydantic serialization alias": Case(TypeAdapter(_Aliased).json_schema(mode="serialization"), *PAYMENTS),
    "tag that no variant declares": Case(
        _document(_MAPPED_UNION, Card=record(last4=STRING), Transfer=record(iban=STRING)), *_LOWERCASE
    ),
}

CASES |= {
    "nullable as a member of allOf": Case(
        _document(record(a={"allOf": [_ref("Card"), _NULLABLE | {"description": "A card."}]}), **_OPEN),
        [{"a": None}, {"a": CARD}],
        [{"a": TRANSFER}, {"a": 1}],
    ),
    "nullable as a member of oneOf": Case(
        _document(record(a={"oneOf": [*_MEMBERS, _NULLABLE]}), **_OPEN), [{"a": None}, *_IN_FIELD[0]], [{"a": 1}]
    ),
    "nullable without a type": Case(record(a=_NULLABLE), [{"a": None}, {"a": 1}], [{}]),
}
