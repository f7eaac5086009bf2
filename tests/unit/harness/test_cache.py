import fcntl

import pytest

from tests.support.cache import ensure_cached


def _writing(name):
    def fill(folder):
        folder.mkdir()
        (folder / name).touch()

    return fill


def _files(folder):
    return [each.name for each in folder.glob("[!.]*")]


def test_cache_folder_is_populated_only_once(tmp_path):
    ensure_cached(tmp_path / "tool", _writing("first"))
    assert _files(ensure_cached(tmp_path / "tool", _writing("second"))) == ["first"]


def test_new_version_replaces_the_cache_folder(tmp_path):
    ensure_cached(tmp_path / "tool", _writing("first"), version="1")
    assert _files(ensure_cached(tmp_path / "tool", _writing("second"), version="2")) == ["second"]


def test_partial_cache_folder_left_by_a_failure_is_replaced(tmp_path):
    def fail(folder):
        _writing("half")(folder)
        raise OSError("no space")

    with pytest.raises(OSError, match="no space"):
        ensure_cached(tmp_path / "tool", fail)
    assert _files(ensure_cached(tmp_path / "tool", _writing("whole"))) == ["whole"]


def test_lock_is_held_while_the_cache_folder_is_populated(tmp_path):
    def fill(folder):
        folder.mkdir()
        with (tmp_path / "tool.lock").open() as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    assert ensure_cached(tmp_path / "tool", fill).is_dir()
