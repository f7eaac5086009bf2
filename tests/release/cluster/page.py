"""Extracts commands and Helm values from the Kubernetes documentation."""

from typing import Any

import yaml

from tests.support.markdown import blocks, inline_code, snippet, text

PAGE = "docs/deploy/kubernetes.md"
EXAMPLES = "docs/deploy/chart-examples.md"


def commands(words: str, page: str = PAGE) -> list[str]:
    """Returns a page's commands that contain `words`, in order. Inline code is used only if no code block matches."""
    lines = [line for block in blocks(page, "sh") for line in block.replace("\\\n", "").splitlines()]
    found = [each for each in lines if words in each] or [each for each in inline_code(text(page)) if words in each]
    assert found, f"{page} has no command with {words!r}"
    return list(dict.fromkeys(found))


def command(words: str, page: str = PAGE) -> str:
    """Returns the first command on a documentation page that contains `words`."""
    return commands(words, page)[0]


def values(name: str, page: str = EXAMPLES) -> dict[str, Any]:
    """Returns the Helm values in the code block that follows the comment `test: NAME`."""
    return dict(yaml.safe_load(snippet(page, name)))
