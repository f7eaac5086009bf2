"""The chart's Helm hooks: their order, and their logging and deletion policies."""

import pytest

from tests.release.chart.pod import get_manifest
from tests.support.chart.helm import Helm4
from tests.support.chart.matrix import MATRIX

EVERY_HOOK = MATRIX["other containers and objects"]
POLICY = "helm.sh/hook-delete-policy"
HELM_TIMEOUT_S = 300


def listed(manifest, annotation):
    return manifest["metadata"].get("annotations", {}).get(annotation, "").split(",")


def hooks(values, event):
    """Returns the Jobs and Pods of a hook event, such as "pre-upgrade", in the order in which Helm runs them."""
    found = [each for each in Helm4().render(values) if event in listed(each, "helm.sh/hook")]
    found.sort(key=lambda each: int(each["metadata"]["annotations"]["helm.sh/hook-weight"]))
    return [each for each in found if each["kind"] in {"Job", "Pod"}]


def commands(jobs):
    return [[each["name"] for each in job["spec"]["template"]["spec"]["containers"]] for job in jobs]


@pytest.mark.parametrize("action", ["install", "upgrade", "rollback"])
@pytest.mark.parametrize(
    ("row", "before", "after"),
    [
        ("one destination", [["migrate"], ["sync"]], [["served"]]),
        ("smallest", [["migrate"]], [["served"]]),  # `relay sync` fails without destinations
        ("only sync", [["sync"]], [["served"]]),
        ("setup by hand", [], []),
    ],
)
def test_migrate_sync_and_served_check_run_in_order_as_separate_helm_hook_jobs(action, row, before, after):
    assert commands(hooks(MATRIX[row], f"pre-{action}")) == before
    assert commands(hooks(MATRIX[row], f"post-{action}")) == after


def test_hook_jobs_are_logged_and_deleted_on_both_success_and_failure():
    jobs = [*hooks(EVERY_HOOK, "pre-upgrade"), *hooks(EVERY_HOOK, "post-upgrade")]
    assert len(jobs) == 3
    for job in jobs:
        assert listed(job, POLICY) == ["before-hook-creation", "hook-succeeded", "hook-failed"]
        assert listed(job, "helm.sh/hook-output-log-policy") == ["hook-succeeded", "hook-failed"]


def test_values_can_override_the_hook_delete_policy_but_not_the_hook_events():
    values = EVERY_HOOK | {"setup": {"annotations": {POLICY: "hook-succeeded", "helm.sh/hook": "test"}}}
    assert [listed(job, POLICY) for job in hooks(values, "pre-upgrade")] == [["hook-succeeded"]] * 2


def test_sync_hook_deadline_is_shorter_than_helms_default_timeout():
    job = get_manifest(Helm4().render(EVERY_HOOK | {"setup": {"activeDeadlineSeconds": 3600}}), "Job", "relay-sync")
    assert job["spec"]["activeDeadlineSeconds"] < HELM_TIMEOUT_S


def test_helm_test_pods_have_one_container_and_are_kept_for_their_logs():
    pods = hooks(EVERY_HOOK, "test")
    assert [[each["name"] for each in pod["spec"]["containers"]] for pod in pods] == [["check"], ["deliver"]]
    assert [listed(pod, POLICY) for pod in pods] == [["before-hook-creation"]] * 2


@pytest.mark.parametrize(("key", "value"), [("labels", "podLabels"), ("annotations", "podAnnotations")])
def test_setup_labels_and_annotations_apply_only_to_jobs_and_test_pods(engine, key, value):
    setup = EVERY_HOOK.get("setup", {}) | {value: {"mesh": "off"}}
    found = {}
    for each in engine.render(EVERY_HOOK | {value: {"mesh": "on"}, "setup": setup}):
        if each["kind"] in {"Deployment", "Job", "Pod"}:
            pod = each["spec"].get("template", each)
            found.setdefault(each["kind"], set()).add(pod["metadata"][key]["mesh"])
    assert found == {"Deployment": {"on"}, "Job": {"off"}, "Pod": {"off"}}
