"""Security settings that every pod of the chart must have, for every set of values in MATRIX."""

from collections.abc import Iterator

import pytest

from tests.release.chart.pod import Spec, containers, get_manifest, pod_specs
from tests.support.chart.helm import Helm4
from tests.support.chart.matrix import MATRIX

PODS = {
    f"{row}: {name}": pod for row, values in MATRIX.items() for name, pod in pod_specs(Helm4().render(values)).items()
}
CONTAINERS = {f"{name}: {each['name']}": each for name, pod in PODS.items() for each in containers(pod)}
every_pod = pytest.mark.parametrize("pod", PODS.values(), ids=PODS)
every_container = pytest.mark.parametrize("container", CONTAINERS.values(), ids=CONTAINERS)


@every_pod
def test_pod_does_not_run_as_root(pod: Spec) -> None:
    context = pod["securityContext"]
    assert context["runAsNonRoot"] is True
    assert context["runAsUser"] > 0
    assert context["runAsGroup"] > 0


@every_pod
def test_pod_has_no_service_account_token_or_host_access(pod: Spec) -> None:
    assert pod["automountServiceAccountToken"] is False
    assert {"hostNetwork", "hostPID", "hostIPC"}.isdisjoint(pod)
    assert [each for each in pod["volumes"] if "hostPath" in each] == []
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}


@every_pod
def test_mounted_secret_files_are_not_world_readable(pod: Spec) -> None:
    modes = [each["projected"]["defaultMode"] for each in pod["volumes"] if "projected" in each]
    assert [mode for mode in modes if mode != 0o440] == []


@every_container
def test_container_has_no_privileges_and_a_read_only_root_filesystem(container: Spec) -> None:
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }


@every_container
def test_container_image_is_pinned_and_not_latest(container: Spec) -> None:
    name = container["image"].rpartition("/")[2]
    assert ":" in name
    assert not name.endswith(":latest")


@every_container
def test_container_has_cpu_and_memory_requests_and_limits(container: Spec) -> None:
    for amounts in (container["resources"]["requests"], container["resources"]["limits"]):
        assert amounts.keys() >= {"cpu", "memory"}


def _secrets_in_environment() -> Iterator[str]:
    for container in CONTAINERS.values():
        for variable in container["env"]:
            if "valueFrom" in variable:
                yield variable["name"]


def test_database_dsn_is_the_only_secret_passed_as_an_environment_variable() -> None:
    wanted = {variable["name"] for values in MATRIX.values() for variable in values.get("extraEnv", [])}
    assert set(_secrets_in_environment()) - wanted == {"RELAY_DATABASE_DSN"}


@pytest.mark.parametrize("row", MATRIX)
def test_selectors_match_the_replicas_and_nothing_else(row: str) -> None:
    # test_portal.py checks the portal's selectors.
    rendered = [each for each in Helm4().render(MATRIX[row]) if each["metadata"]["name"] != "relay-portal"]
    deployment = next(each for each in rendered if each["kind"] == "Deployment")
    selector = deployment["spec"]["selector"]["matchLabels"]
    assert selector.items() <= deployment["spec"]["template"]["metadata"]["labels"].items()
    for kind in ("Service", "PodDisruptionBudget", "ServiceMonitor", "PodMonitor"):
        for each in (each for each in rendered if each["kind"] == kind):
            matched = each["spec"]["selector"]
            assert matched.get("matchLabels", matched) == selector
    for each in rendered:
        labels = each["spec"]["template"]["metadata"]["labels"] if each["kind"] == "Job" else {}
        assert not selector.items() <= labels.items()


def test_network_policy_selects_every_pod() -> None:
    rendered = Helm4().render(MATRIX["open network"])
    selector = get_manifest(rendered, "NetworkPolicy")["spec"]["podSelector"]["matchLabels"]
    replica = get_manifest(rendered, "Deployment")["spec"]["template"]["metadata"]["labels"]
    setup = get_manifest(rendered, "Job", "relay-setup")["spec"]["template"]["metadata"]["labels"]
    assert selector.items() <= replica.items()
    assert selector.items() <= setup.items()
