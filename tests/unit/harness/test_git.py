"""A checkout that git refuses cannot turn the gate's tests into skips."""

import os

import pytest

from tests.support.git import git

pytestmark = pytest.mark.needs("git")


@pytest.mark.parametrize(("ci", "outcome"), [("true", pytest.fail.Exception), ("", pytest.skip.Exception)])
def test_a_refused_checkout_fails_under_ci_and_is_skipped_elsewhere(tmp_path, monkeypatch, ci, outcome):
    git(tmp_path, "init")
    # The last variable makes git treat the folder as another user's.
    environ = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "GIT_TEST_ASSUME_DIFFERENT_OWNER": "1"}
    for name, value in (environ | {"CI": ci, "LC_ALL": "C"}).items():
        monkeypatch.setenv(name, value)
    with pytest.raises((pytest.fail.Exception, pytest.skip.Exception), match="dubious ownership") as caught:
        git(tmp_path, "ls-files")
    assert caught.type is outcome
