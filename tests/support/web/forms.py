"""Reads the forms of dashboard and portal pages."""

import html
import re

import httpx


def hidden_fields(page: httpx.Response) -> dict[str, str]:
    """Returns the hidden fields that a browser submits when the user confirms a preview."""
    fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page.text)
    return {name: html.unescape(value) for name, value in fields}
