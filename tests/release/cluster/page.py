"""The commands and values that the pages give to an operator."""

from typing import Any

import yaml

from tests.support.markdown import blocks, inline_code, snippet, text

PAGE = "docs/deploy/kubernetes.md"
EXAMPLES = "docs/deploy/chart-examples.md"


def commands(words: str, page: str = PAGE) -> list[str]:
    """The commands of a page that contain `words`, in their order. Blocks of code take precedence over the text."""
    lines = [line for block in blocks(page, "sh") for line in block.replace("\\\n", "").splitlines()]
    found = [each for each in lines if words in each] or [each for each in inline_code(text(page)) if words in each]
    assert found, f"{page} has no command with {words!r}"
    return list(dict.fromkeys(found))


def command(words: str, page: str = PAGE) -> str:
    """The first command of a page that contains `words`."""
    return commands(words, page)[0]


def values(name: str, page: str = EXAMPLES) -> dict[str, Any]:
    """The values that follow the comment `test: NAME`."""
    return dict(yaml.safe_load(snippet(page, name)))
