"""Runs the demo in a pseudo-terminal, and writes the recording as the animated image docs/images/demo.svg."""

import io
import os
import pty
import re
import subprocess
import sys
import time

from rich.console import Console
from rich.terminal_theme import MONOKAI
from rich.text import Text

from tests.support.repository import ROOT

FILE = ROOT / "docs/images/demo.svg"
COLUMNS = 118
SECONDS = 20
MARGIN = 20
# How long each frame is shown, and how long the last frame is shown.
STEP_S, LAST_S = 1.0, 6.0
# The escape sequences that the live table prints to return to its first line before redrawing.
REDRAW = re.compile(rb"(?:\r\x1b\[2K|\x1b\[1A\x1b\[2K)+")
CONTROL = re.compile(r"\x1b\[\?25[lh]|\r")
PICTURE = """<style>{styles}</style><defs>{lines}</defs>{backgrounds}<g class="{unique_id}-matrix">{matrix}</g>
<!-- {width} {height} -->"""


def record() -> list[str]:
    """Runs the demo, and returns the terminal's contents every three seconds and at the end."""
    ours, its = pty.openpty()
    command = [sys.executable, "-m", "relay", "demo", "--seconds", str(SECONDS)]
    environment = os.environ | {"COLUMNS": str(COLUMNS), "LINES": "40", "TERM": "xterm-256color"}
    shown, began = b"", time.monotonic()
    taken: list[bytes] = []
    with subprocess.Popen(command, stdin=its, stdout=its, stderr=its, env=environment) as demo:
        os.close(its)
        while True:
            try:
                shown += os.read(ours, 1 << 16)
            except OSError:  # the demo has closed the terminal
                break
            *earlier, now = REDRAW.split(shown)
            if earlier and time.monotonic() - began > 3 * len(taken):
                taken.append(earlier[-1])
            shown = now if earlier else shown
    os.close(ours)
    assert demo.returncode == 0
    return [CONTROL.sub("", picture.decode()) for picture in [*taken, shown] if picture.strip()]


def draw(number: int, picture: str) -> tuple[str, float, float]:
    """Returns one frame as SVG, with its width and height."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    console.print(Text.from_ansi("$ relay demo\n" + picture.strip("\n")))
    svg = console.export_svg(code_format=PICTURE, theme=MONOKAI, unique_id=f"p{number}")
    size = re.search(r"<!-- ([\d.]+) ([\d.]+) -->", svg)
    assert size
    return svg.removesuffix(size[0]), float(size[1]), float(size[2])


def play(pictures: list[str]) -> str:
    """Returns an animated SVG that shows the frames in a loop."""
    drawn = [draw(number, picture) for number, picture in enumerate(pictures)]
    width, height = max(each[1] for each in drawn), max(each[2] for each in drawn)
    whole_s = STEP_S * (len(drawn) - 1) + LAST_S
    styles, groups = [], []
    for number, (svg, _, _) in enumerate(drawn):
        start, end = (100 * min(place * STEP_S, whole_s) / whole_s for place in (number, number + 1))
        end = 100 if number == len(drawn) - 1 else end
        frames = f"0%,{start:.2f}%{{opacity:0}}{start + 0.01:.2f}%,{end:.2f}%{{opacity:1}}"
        frames += f"{min(end + 0.01, 100):.2f}%,100%{{opacity:0}}" if end < 100 else ""
        styles.append(f"@keyframes k{number}{{{frames}}}.f{number}{{animation:k{number} {whole_s}s step-end infinite}}")
        groups.append(f'<g class="f{number}">{svg}</g>')
    box = f"0 0 {width + 2 * MARGIN:.0f} {height + 2 * MARGIN:.0f}"
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{box}" role="img" aria-label="The demo in a terminal">'
        f"<style>text{{font:20px monospace}}{''.join(styles)}</style>"
        f'<rect width="100%" height="100%" rx="8" fill="#0c0c0c"/>'
        f'<g transform="translate({MARGIN} {MARGIN})">{"".join(groups)}</g></svg>\n'
    )


def main() -> None:
    FILE.write_text(play(record()))
