"""A scanner for ruamel.yaml that accepts the valid whitespace and escapes that the library's own scanner rejects."""

from collections.abc import Callable
from functools import wraps
from typing import Any

from ruamel.yaml.scanner import Scanner, ScannerError

_BREAKS = "\r\n\x85\u2028\u2029"


def _with_tabs_as_spaces(scan: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a method that reads neither indentation nor text, so that every tab it meets is a separator."""

    @wraps(scan)
    def wrapper(scanner: Scanner, *arguments: Any) -> Any:
        peek = scanner.reader.peek
        scanner.reader.peek = lambda index=0: peek(index).replace("\t", " ")
        try:
            return scan(scanner, *arguments)
        finally:
            scanner.reader.peek = peek

    return wrapper


class SpecScanner(Scanner):
    """Follows YAML 1.2, in which a tab may replace a space anywhere except in indentation."""

    # The line and column of the last token that followed a tab.
    _after_tab: tuple[int, int] | None = None

    scan_directive = _with_tabs_as_spaces(Scanner.scan_directive)
    scan_tag = _with_tabs_as_spaces(Scanner.scan_tag)
    scan_block_scalar_indicators = _with_tabs_as_spaces(Scanner.scan_block_scalar_indicators)
    scan_block_scalar_ignored_line = _with_tabs_as_spaces(Scanner.scan_block_scalar_ignored_line)

    def scan_to_next_token(self) -> None:
        """Skips whitespace and comments."""
        super().scan_to_next_token()
        while self.reader.peek() == "\t":
            self._skip_blanks()
            super().scan_to_next_token()

    def add_indent(self, column: int) -> bool:
        """Rejects a mapping or a list that starts after a tab, because its indentation would be ambiguous."""
        if (self.reader.line, column) == self._after_tab:
            raise self._tab_error()
        return super().add_indent(column)

    def scan_plain_spaces(self, indent: Any, start_mark: Any) -> list[str]:  # noqa: ARG002 - the base class's signature
        """Returns the text of the whitespace after an unquoted word, in which line breaks are folded."""
        blanks, breaks = self._skip_blanks(), []
        while self.reader.peek() in _BREAKS:
            breaks.append(self.scan_line_break())
            self.allow_simple_key = True
            if self.check_document_start() or self.check_document_end():
                return []
            while self.reader.peek() == " ":
                self.reader.forward()
            self._skip_blanks()
        if not breaks:
            ends_key = "\t" in blanks and self.reader.peek() == ":" and self.flow_level  # as in {a<tab>:1}
            return [blanks] if blanks and not ends_key else []
        return (breaks[1:] or [" "]) if breaks[0] == "\n" else breaks

    def scan_block_scalar_indentation(self) -> Any:
        """Accepts a block of text whose first line has only spaces, and fewer than the text's indentation."""
        breaks, indent, end_mark = [], 0, self.reader.get_mark()
        while self.reader.peek() in f" {_BREAKS}":
            if self.reader.peek() == " ":
                self.reader.forward()
                indent = max(indent, self.reader.column)
            else:
                breaks.append(self.scan_line_break())
                end_mark = self.reader.get_mark()
        return breaks, indent, end_mark

    def scan_block_scalar(self, *arguments: Any) -> Any:
        """Rejects a block of text that a tab cuts short, because a following `# Heading` would become a comment."""
        token = super().scan_block_scalar(*arguments)
        if self.reader.peek() == "\t":
            raise self._tab_error()
        return token

    def scan_flow_scalar(self, style: Any) -> Any:
        """Joins surrogate pairs, which is how JSON escapes a character such as an emoji. A lone surrogate remains."""
        token = super().scan_flow_scalar(style)
        token.value = token.value.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "surrogatepass")
        return token

    def _skip_blanks(self) -> str:
        """Skips and returns spaces and tabs. Raises ScannerError for a tab that takes the place of indentation."""
        reader, length = self.reader, 0
        while reader.peek(length) in " \t":
            length += 1
        blanks: str = reader.prefix(length)
        if "\t" in blanks and not self.flow_level and reader.peek(length) not in f"#\0{_BREAKS}":
            if reader.column <= self.indent:
                raise self._tab_error()
            if self.allow_simple_key:
                self._after_tab = (reader.line, reader.column + length)
        reader.forward(length)
        return blanks

    def _tab_error(self) -> ScannerError:
        return ScannerError(problem="tab in the indentation", problem_mark=self.reader.get_mark())
