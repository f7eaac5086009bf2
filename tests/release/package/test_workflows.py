"""Checks the GitHub Actions workflows with actionlint, which is too slow for `make test`."""

import json
import subprocess

from tests.support import npm
from tests.support.repository import WORKFLOWS

LINT = """
import { readFileSync } from 'node:fs';
import { createLinter } from '%s/actionlint/node.mjs';
const lint = await createLinter();
const found = process.argv.slice(1).flatMap((file) => lint(readFileSync(file, 'utf8'), file));
console.log(JSON.stringify(found.map(({ file, line, kind, message }) => ({ file, line, kind, message }))));
"""


def test_actionlint_accepts_the_workflows() -> None:
    # Without --liftoff-only, Node.js spends far longer optimizing the WebAssembly than running it.
    argv = ["node", "--liftoff-only", "--input-type=module", "--eval", LINT % npm.modules(), *map(str, WORKFLOWS)]
    done = subprocess.run(argv, capture_output=True, text=True, check=True)
    # This actionlint package predates the runner labels that the workflows use, and the `vars` context.
    outdated = ("runner-label", 'undefined variable "vars"')
    found = [f"{each['file']}:{each['line']} {each['kind']}: {each['message']}" for each in json.loads(done.stdout)]
    assert [each for each in found if not any(word in each for word in outdated)] == []
