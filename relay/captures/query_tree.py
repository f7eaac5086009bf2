"""Finds what a query reads and calls, from the parse tree that PostgreSQL stores for a view. Performs no I/O.

pg_depend would be simpler, but it omits built-in functions, and does not say how often or how a table is read.
"""

import itertools
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

type _Node = dict[str, Any]
#: A column of one occurrence of a relation in the query: the occurrence's number, and the column's position.
type Term = tuple[int, int]

_TOKEN = re.compile(r"[{}()]|(?:\\.|[^ \n\t{}()\\])+", re.DOTALL)
_FUNCTION_FIELDS = (":funcid", ":opfuncid", ":aggfnoid", ":winfnoid", ":tsmhandler")
# The first values of SQLValueFunctionOp are CURRENT_DATE, CURRENT_TIMESTAMP, LOCALTIME and their variants.
_LAST_CLOCK_OP = 8
# The values of CoercionForm for an explicit and an implicit cast.
_CAST_FORMATS = ("1", "2")
#: The number under which `Term` refers to the columns of the query's result.
RESULT = 0


class Read(NamedTuple):
    """One occurrence of a relation in the query. `has_children` is false after ONLY."""

    number: int
    relation: int
    has_children: bool


class _Scope(NamedTuple):
    query: _Node
    numbers: list[int]


class QueryTree:
    """The analysis of the view `view`. `views` and `bodies` have the trees of the views and functions to look into.

    `equalities` are the OIDs of the `=` operators. A condition such as `<>` filters rows, but is not a join.
    """

    def __init__(
        self, view: int, tree: str, views: Mapping[int, str], bodies: Mapping[int, str], equalities: Collection[int]
    ) -> None:
        self._equalities = equalities
        self._views, self._bodies, self._numbers = views, bodies, itertools.count(RESULT + 1)
        self._equal: dict[Term, set[Term]] = {}
        self._copied_from: dict[Term, Term | None] = {}
        self._partitions = defaultdict[int, list[set[Term | None]]](list)
        self.reads: list[Read] = []
        self.functions: set[int] = set()
        #: The columns that are the result of an operator or a function.
        self.computed: set[Term] = set()
        self.reads_clock = self.locks_rows = False
        [query] = _parse(tree)
        self.is_limited = query[":limitCount"] is not None
        self._walk_query(query, RESULT, [], view)
        #: The relation and column position that each column of the result is copied from, or zeros.
        self.origins = [(int(each[":resorigtbl"]), int(each[":resorigcol"])) for each in _outputs(query)]

    def equal_to(self, term: Term) -> set[Term]:
        """Returns the columns that the query joins with a column, or copies it to or from."""
        return self._equal.get(term, {term})

    def mixes_values(self, column: Term) -> bool:
        """Whether a window or DISTINCT ON combines rows with different values of a column, on its way to the result."""
        term: Term | None = column
        while term:
            if any(self.equal_to(column).isdisjoint(each) for each in self._partitions[term[0]]):
                return True
            term = self._copied_from.get(term)
        return False

    def _walk_query(self, query: _Node, number: int, outer: Sequence[_Scope], view: int | None = None) -> None:
        entries = query[":rtable"] or []
        # The branches of a UNION share their columns.
        shared = next(self._numbers) if query[":setOperations"] else None
        scopes = [_Scope(query, [shared or next(self._numbers) for _ in entries]), *outer]
        self.locks_rows |= bool(query[":rowMarks"])
        for entry, inner in zip(entries, scopes[0].numbers, strict=True):
            # Before PostgreSQL 16, a view's tree also lists the view itself.
            if entry.get(":relid") != str(view):
                self._walk_entry(entry, inner, scopes)
        self._copy([each[":expr"] for each in _outputs(query)], number, scopes)
        self._partitions[number] += ({_term(it, scopes) for it in each} for each in _partitions(query))
        self._walk_expression([value for field, value in query.items() if field not in (":rtable", ":cteList")], scopes)

    def _walk_entry(self, entry: _Node, number: int, scopes: Sequence[_Scope]) -> None:
        if subquery := entry.get(":subquery"):
            self._walk_query(subquery, number, scopes)
        elif entry.get(":self_reference") == "false":
            outer = scopes[int(entry[":ctelevelsup"]) :]
            [cte] = (each for each in outer[0].query[":cteList"] if each[":ctename"] == entry[":ctename"])
            self._walk_query(cte[":ctequery"], number, outer)
        elif (relation := int(entry.get(":relid", 0))) in self._views:
            self._walk_query(_parse(self._views[relation])[0], number, [], relation)
        else:
            if relation:
                self.reads.append(Read(number, relation, entry[":inh"] == "true"))
            self._copy(entry.get(":joinaliasvars") or entry.get(":groupexprs") or [], number, scopes)
            self._walk_expression(entry, scopes)

    def _walk_expression(self, root: object, scopes: Sequence[_Scope]) -> None:
        for node in _nodes(root):
            if node["type"] == "QUERY":
                self._walk_query(node, next(self._numbers), scopes)
            elif node["type"] == "SQLVALUEFUNCTION":
                self.reads_clock |= int(node[":op"]) <= _LAST_CLOCK_OP
            elif node["type"] == "OPEXPR" and int(node[":opno"]) in self._equalities:
                self._join(*(_term(each, scopes) for each in node[":args"]))
            for function in {int(node[field]) for field in _FUNCTION_FIELDS if field in node} - self.functions:
                self.functions.add(function)
                if function in self._bodies:
                    self._walk_expression(_parse(self._bodies[function]), [])

    def _copy(self, expressions: Sequence[_Node | None], number: int, scopes: Sequence[_Scope]) -> None:
        for position, expression in enumerate(expressions, 1):
            if expression and _strip_casts(expression)["type"] in ("OPEXPR", "FUNCEXPR"):
                self.computed.add((number, position))
            self._copied_from[number, position] = term = _term(expression, scopes)
            self._join((number, position), term)

    def _join(self, *terms: Term | None) -> None:
        joined = {each for term in terms if term for each in self.equal_to(term)}
        self._equal |= dict.fromkeys(joined, joined)


def _outputs(query: _Node) -> list[_Node]:
    return [each for each in query[":targetList"] or () if each[":resjunk"] == "false"]


def _partitions(query: _Node) -> Iterator[list[_Node]]:
    """Yields the expressions of each PARTITION BY, and of DISTINCT ON."""
    expressions = {each[":ressortgroupref"]: each[":expr"] for each in query[":targetList"] or ()}
    clauses = [each[":partitionClause"] or () for each in query[":windowClause"] or ()]
    for clause in clauses + ([query[":distinctClause"]] if query[":hasDistinctOn"] == "true" else []):
        yield [expressions[each[":tleSortGroupRef"]] for each in clause]


def _term(node: _Node | None, scopes: Sequence[_Scope]) -> Term | None:
    """Returns the column that an expression consists of, apart from casts."""
    if not node or (node := _strip_casts(node))["type"] != "VAR":
        return None
    return scopes[int(node[":varlevelsup"])].numbers[int(node[":varno"]) - 1], int(node[":varattno"])


def _strip_casts(node: _Node) -> _Node:
    if node["type"] in ("RELABELTYPE", "COERCEVIAIO", "COERCETODOMAIN", "COLLATEEXPR"):
        return _strip_casts(node[":arg"])
    return _strip_casts(node[":args"][0]) if node.get(":funcformat") in _CAST_FORMATS else node


def _nodes(root: object) -> Iterator[_Node]:
    """Yields the nodes of an expression, including its subqueries but not their content."""
    pending = [root]
    while pending:
        if isinstance(item := pending.pop(), list):
            pending += item
        elif isinstance(item, dict):
            yield item
            pending += item.values() if item["type"] != "QUERY" else ()


def _parse(tree: str) -> Any:
    """Parses a pg_node_tree, in which `{TYPE :field value ...}` is a node, `(...)` a list, and `<>` null."""
    stack: list[list[Any]] = [[]]
    for word in _TOKEN.findall(tree):
        if word in ("{", "("):
            stack.append([])
        elif word in ("}", ")"):
            items = stack.pop()
            stack[-1].append(items if word == ")" else _build_node(iter(items)))
        else:
            stack[-1].append(None if word == "<>" else word)
    return stack[0][0]


def _build_node(items: Iterator[Any]) -> _Node:
    # A constant's value continues with its bytes, which are skipped.
    return {"type": next(items)} | {item: next(items) for item in items if isinstance(item, str) and item[0] == ":"}
