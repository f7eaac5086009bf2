"""In CI, tests fail instead of being skipped when git rejects the checkout ("dubious ownership")."""

import os

import pytest

from tests.support.git import git

pytestmark = pytest.mark.needs("git")


@pytest.mark.parametrize(("ci", "outcome"), [("true", pytest.fail.Exception), ("", pytest.skip.Exception)])
def test_checkout_rejected_by_git_fails_in_ci_and_skips_elsewhere(tmp_path, monkeypatch, ci, outcome):
    git(tmp_path, "init")
    # The last variable makes git treat the folder as another user's.
    environ = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "GIT_TEST_ASSUME_DIFFERENT_OWNER": "1"}
    for name, value in (environ | {"CI": ci, "LC_ALL": "C"}).items():
        monkeypatch.setenv(name, value)
    with pytest.raises((pytest.fail.Exception, pytest.skip.Exception), match="dubious ownership") as caught:
        git(tmp_path, "ls-files")
    assert caught.type is outcome
