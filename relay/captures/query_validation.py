"""Finds the mistakes that would leave a query capture's documents stale, from facts in the catalog. Performs no I/O."""

import itertools
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from relay.captures.query_links import LinkChecker, SourceRead
from relay.captures.query_tree import RESULT, QueryTree
from relay.model.captures import DeclaredQuery, QueryShape
from relay.text.messages import Advice
from relay.text.sql_tokens import find_tokens
from relay.text.table_names import ColumnName, TableName

# The other functions that read the clock are volatile, or have a body that calls one of these.
_CLOCK_FUNCTIONS = frozenset({"now()", "transaction_timestamp()", "statement_timestamp()"})
_CLOCK_LITERAL = re.compile(r"'\s*(now|today|tomorrow|yesterday)\b", re.IGNORECASE)
_WITHOUT_TRIGGERS = {"m": "materialized view", "f": "foreign table", "S": "sequence"}
_STALE = "so a document could change without a change to its rows"


@dataclass(frozen=True, slots=True)
class Relation:
    """A table, view or similar object. `kind` is its pg_class.relkind, and `tree` a view's parse tree.

    `ancestors` are the schema and name of each table that it is a partition of or inherits from, and `children` are
    the reverse. `positions` maps its columns to their numbers.
    """

    id: int
    schema: str
    name: str
    kind: str
    tree: str | None
    ancestors: Sequence[Sequence[str]]
    children: Sequence[int]
    positions: Mapping[str, int]

    @property
    def table(self) -> TableName:
        """The relation's qualified name."""
        return TableName(self.schema, self.name)

    @property
    def lineage(self) -> list[TableName]:
        """The tables that cover this one as a source, because their children get the triggers too."""
        return [self.table, *(TableName(*each) for each in self.ancestors)]


@dataclass(frozen=True, slots=True)
class Function:
    """`tree` is the parse tree of a SQL-standard body. A native function is built in, or written in C."""

    id: int
    name: str
    volatility: str
    tree: str | None
    is_native: bool


@dataclass(frozen=True, slots=True)
class ParsedQuery:
    """A query as a view. `text` is the view's definition, and `columns` has each column's name and JSON type."""

    view: int
    tree: str
    text: str
    search_path: str
    code_digest: str | None
    columns: Sequence[tuple[str, str | None]]
    structured_columns: Sequence[str]
    equalities: Sequence[int]
    relations: Mapping[int, Relation]
    functions: Mapping[int, Function]


@dataclass(frozen=True, slots=True)
class Validation:
    """The result of `validate_query`."""

    shape: QueryShape
    errors: Sequence[Advice] = ()
    warnings: Sequence[Advice] = ()


def validate_query(declared: DeclaredQuery, parsed: ParsedQuery) -> Validation:
    """Checks a query against its declaration."""
    checker = _Checker(declared, parsed)
    shape = QueryShape(parsed.search_path, dict(parsed.columns), checker.find_key_origin(), parsed.code_digest)
    errors = [*checker.check_columns(), *checker.check_tables(), *checker.check_links(), *checker.check_determinism()]
    return Validation(shape, list(dict.fromkeys(errors)), [] if errors else [*checker.find_warnings()])


class _Checker:
    def __init__(self, declared: DeclaredQuery, parsed: ParsedQuery) -> None:
        self._declared, self._parsed, self._relations = declared, parsed, parsed.relations
        views = {
            each.id: each.tree
            for each in parsed.relations.values()
            if each.kind == "v" and each.tree and each.table not in declared.ignored
        }
        bodies = {each.id: each.tree for each in parsed.functions.values() if each.tree}
        self._tree = QueryTree(parsed.view, parsed.tree, views, bodies, parsed.equalities)
        self._functions = [parsed.functions[each] for each in sorted(self._tree.functions) if each]
        self._names = [name for name, _ in parsed.columns]
        key = self._names.index(declared.key) + 1 if declared.key in self._names else 0
        self._key = RESULT, key
        self._links = LinkChecker(declared, self._tree, self._key, list(self._list_source_reads()))

    def find_key_origin(self) -> ColumnName | None:
        """Returns a source column that contains every key. A UNION or an expression has none."""
        relation, position = dict(zip(self._names, self._tree.origins, strict=True)).get(self._declared.key, (0, 0))
        if (origin := self._relations.get(relation)) is None or origin.table not in self._declared.sources:
            return None
        return next((ColumnName(origin.table, name) for name, at in origin.positions.items() if at == position), None)

    def check_columns(self) -> Iterator[Advice]:
        declared = self._declared
        for name in (declared.key, declared.tenant, *(declared.as_text or ())):
            if name is not None and name not in self._names:
                yield Advice(f"the query returns no column {name}, only {', '.join(self._names)}", "correct the name")
        # A key is looked up by its JSON text, which is not the input syntax of these types.
        if declared.key in self._parsed.structured_columns:
            yield Advice(f"the key {declared.key} is an array, a row or JSON", "use a column with a single value")
        if declared.tenant is None or not _selects_star(declared.query):
            return
        copied = Counter(relation for relation, _ in set(self._tree.origins))
        for each in self._relations.values():
            if copied[each.id] == len(each.positions):
                cause = f"the query selects *, so a column that is added to {each.table} would reach customers"
                yield Advice(cause, "list the columns")

    def check_tables(self) -> Iterator[Advice]:
        for read in self._tree.reads:
            yield from self._check_table(self._relations[read.relation], has_children=read.has_children)

    def _check_table(self, relation: Relation, *, has_children: bool) -> Iterator[Advice]:
        if not set(relation.lineage).isdisjoint(self._declared.ignored):
            return
        if kind := _WITHOUT_TRIGGERS.get(relation.kind):
            cause = f"the query reads the {kind} {relation.table}, whose changes fire no triggers"
            yield Advice(cause, "read a table instead, or list it in `ignored` if it never changes")
        elif self._find_source(relation) is None:
            cause = f"the query reads {relation.table}, which is not among its sources"
            yield Advice(cause, "add it to `sources`, or to `ignored` if it never changes")
        else:
            for child in relation.children if has_children else ():
                yield from self._check_table(self._relations[child], has_children=True)

    def check_links(self) -> Iterator[Advice]:
        if self.find_key_origin() is None:
            yield from self._links.check_computed_key()
        yield from self._links.check_joins()

    def check_determinism(self) -> Iterator[Advice]:
        # PostgreSQL replaces a literal such as 'today' with a date when it parses the query, unless it is just text.
        has_clock_literal = _count_clock_literals(self._declared.query) > _count_clock_literals(self._parsed.text)
        if self._tree.reads_clock or has_clock_literal or any(it.name in _CLOCK_FUNCTIONS for it in self._functions):
            yield Advice(
                f"the query uses the current time, {_STALE}", "send the timestamp, and let the receiver compare it"
            )
        for each in self._functions:
            if each.volatility == "v":
                remedy = "remove the call" + ("" if each.is_native else ", or declare the function STABLE if it is")
                yield Advice(f"the query calls the volatile function {each.name}, {_STALE}", remedy)
        if self._tree.is_limited:
            yield Advice(f"the query has a LIMIT, {_STALE}", "select the documents with WHERE")
        if self._tree.locks_rows:
            yield Advice("the query locks rows, but runs read-only", "remove FOR UPDATE or FOR SHARE")

    def find_warnings(self) -> Iterator[Advice]:
        for each in self._functions:
            if each.volatility == "s" and not (each.is_native or each.tree):
                cause = f"the tables that {each.name} reads cannot be checked"
                yield Advice(cause, "make sure that they are in `sources`, or write its body with BEGIN ATOMIC")
        sources = self._declared.sources
        # A link from a table to itself can describe how documents depend on each other.
        has_self_link = any(link.to and link.to.table == table for table, links in sources.items() for link in links)
        if self._tree.mixes_values(self._key) and not has_self_link:
            cause = "a window function or DISTINCT ON combines rows of several documents, so changes may be missed"
            yield Advice(cause, f"add {self._declared.key} to PARTITION BY or DISTINCT ON")
        yield from self._links.find_warnings()

    def _list_source_reads(self) -> Iterator[SourceRead]:
        for read in self._tree.reads:
            relation = self._relations[read.relation]
            if source := self._find_source(relation):
                yield SourceRead(source, {name: (read.number, at) for name, at in relation.positions.items()})

    def _find_source(self, relation: Relation) -> TableName | None:
        return next((each for each in relation.lineage if each in self._declared.sources), None)


def _count_clock_literals(sql: str) -> int:
    return sum(bool(_CLOCK_LITERAL.match(token[0])) for token in find_tokens(sql))


def _selects_star(sql: str) -> bool:
    words = [token[0].lower() for token in find_tokens(sql)]
    return any(
        pair in {("select", "*"), ("distinct", "*"), (".", "*"), (",", "*")} for pair in itertools.pairwise(words)
    )
