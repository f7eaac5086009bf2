"""Static checks of the Dockerfile. tests/release/image builds and runs the image."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.support.markdown import ROOT

DOCKERFILE = (ROOT / "Dockerfile").read_text()


def test_hadolint_finds_nothing() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    done = subprocess.run([hadolint, "--no-color", ROOT / "Dockerfile"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_base_image_is_not_a_debian_release_with_a_slow_openssl() -> None:
    [release] = re.findall(r"^FROM python:[\d.]+-slim-(\w+)@", DOCKERFILE, re.MULTILINE)
    assert release not in {"bullseye", "bookworm"}


def test_only_one_base_image_is_pulled_and_it_is_pinned_by_digest() -> None:
    images = re.findall(r"^FROM (\S+)", DOCKERFILE, re.MULTILINE)
    assert re.fullmatch(r"python:[\d.]+-slim-\w+@sha256:[0-9a-f]{64}", images[0])
    assert set(images[1:]) == {"python"}


def test_every_pip_install_requires_hashes_or_uses_no_index() -> None:
    installs = re.findall(r"pip (?:--python \S+ )?install (.*)", DOCKERFILE)
    assert len(installs) == 3
    assert [each for each in installs if "--require-hashes" not in each and "--no-index" not in each] == []


def test_every_source_that_the_wheel_includes_is_copied() -> None:
    wheel = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]["wheel"]
    copied = set(re.findall(r"^COPY (\S+) \1$", DOCKERFILE, re.MULTILINE))
    sent = set(re.findall(r"^!(.*)$", (ROOT / ".dockerignore").read_text(), re.MULTILINE))
    for source in (*wheel["packages"], *wheel["force-include"]):
        assert any(Path(source).is_relative_to(folder) for folder in copied & sent), source


def test_image_user_is_numeric_and_not_root() -> None:
    [user] = re.findall(r"^USER (.*)$", DOCKERFILE, re.MULTILINE)
    assert re.fullmatch(r"[1-9]\d*:[1-9]\d*", user)


def test_relay_is_started_without_a_shell() -> None:
    commands = re.findall(r"^(?:ENTRYPOINT|CMD| +CMD) (.*)$", DOCKERFILE, re.MULTILINE)
    assert len(commands) == 3
    assert [each for each in commands if not each.startswith("[")] == []
