"""Compares a query capture's links with the joins of its query. Performs no I/O.

The parse tree shows only joins of plain columns, so a link that it does not confirm may still be right. A link is
rejected only if the query shows what to write instead.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from relay.captures.query_tree import QueryTree, Term
from relay.model.captures import DeclaredQuery, Link
from relay.text.messages import Advice
from relay.text.table_names import ColumnName, TableName


class SourceRead(NamedTuple):
    """One occurrence of a source in the query, with its columns by name."""

    table: TableName
    terms: Mapping[str, Term]


class LinkChecker:
    """`key` is the key column of the query's result."""

    def __init__(self, declared: DeclaredQuery, tree: QueryTree, key: Term, reads: Sequence[SourceRead]) -> None:
        self._sources, self._tree, self._reads = declared.sources, tree, reads
        self._key_terms = tree.equal_to(key)

    def check_computed_key(self) -> Iterator[Advice]:
        """Rejects links to a key such as `'post-' || id`, which a change's column value would never find."""
        if self._key_terms.isdisjoint(self._tree.computed):
            return
        for table in self._sources:
            for link in self._find_unconfirmed(table):
                if link.to is None:
                    cause = f"the query computes its key, so {ColumnName(table, link.column)} does not contain it"
                    yield Advice(cause, "select a column as the key, such as a stored generated column")

    def check_joins(self) -> Iterator[Advice]:
        """Rejects a link that has one end of a join right, and the other end wrong."""
        for read, joins in self._trace_joins():
            if self._is_linked(read):
                continue
            for link in self._find_unconfirmed(read.table):
                if join := next((it for it in joins if it.column == link.column or it.to == link.to), None):
                    yield Advice(
                        f"the link from {ColumnName(read.table, link.column)} does not match the query, which joins "
                        f"{ColumnName(read.table, join.column)} with {join.to or 'the key'}",
                        "list that link in `sources`",
                    )

    def find_warnings(self) -> Iterator[Advice]:
        """Warns about a source that the query reads in more ways than its links describe."""
        for table, links in self._sources.items():
            reads = self._find_reads(table)
            if len(reads) > len(links) and not all(map(self._is_linked, reads)):
                cause = f"the query reads {table} more often than it has links, so some of its changes may be missed"
                yield Advice(cause, "list a link for each way in which its rows belong to a document")

    def _trace_joins(self) -> Iterator[tuple[SourceRead, list[Link]]]:
        """Yields each read that joins lead to from the key, nearest first, with its links toward the key."""
        targets: list[tuple[ColumnName | None, set[Term]]] = [(None, self._key_terms)]
        pending = list(self._reads)
        while reached := [
            (read, joins)
            for read in pending
            if (joins := [Link(name, to) for to, terms in targets for name, at in read.terms.items() if at in terms])
        ]:
            yield from reached
            for read, _ in reached:
                pending.remove(read)
                targets += ((ColumnName(read.table, name), self._tree.equal_to(at)) for name, at in read.terms.items())

    def _find_unconfirmed(self, table: TableName) -> list[Link]:
        reads = self._find_reads(table)
        return [link for link in self._sources[table] if reads and not any(self._follows(it, link) for it in reads)]

    def _is_linked(self, read: SourceRead) -> bool:
        return any(self._follows(read, link) for link in self._sources[read.table])

    def _follows(self, read: SourceRead, link: Link) -> bool:
        """Whether the query visibly joins an occurrence of a source in the way that a link describes."""
        if (term := read.terms.get(link.column)) is None:
            return False
        if link.to is None:
            return term in self._key_terms
        others = (each for each in self._find_reads(link.to.table) if each != read)
        return any(each.terms.get(link.to.name) in self._tree.equal_to(term) for each in others)

    def _find_reads(self, table: TableName) -> list[SourceRead]:
        return [each for each in self._reads if each.table == table]
