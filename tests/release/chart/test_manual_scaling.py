"""The replica count when Helm upgrades a Deployment that was scaled with kubectl."""

import json
import shutil

import pytest

from tests.release.chart.pod import get_manifest
from tests.support.chart.helm import CHART, RenderError
from tests.support.chart.matrix import DATABASE

REPLICAS = {"f:spec": {"f:replicas": {}}}
HELM_3 = {"manager": "helm", "operation": "Update", "fieldsV1": REPLICAS}
HELM_4 = {"manager": "helm", "operation": "Apply", "fieldsV1": REPLICAS}
SCALE = {"manager": "kubectl", "operation": "Update", "subresource": "scale", "fieldsV1": REPLICAS}
RESTART = {"manager": "kubectl-rollout", "operation": "Update", "fieldsV1": {"f:spec": {"f:template": {}}}}
STATUS = {"manager": "kube-controller-manager", "operation": "Update", "fieldsV1": {"f:status": {"f:replicas": {}}}}


@pytest.fixture
def upgrade(engine, tmp_path):
    """A function that returns `spec.replicas` after an upgrade. A fake live Deployment replaces Helm's `lookup`."""

    def replicas(managers, current, count, *, annotated=True):
        live = get_manifest(engine.render(DATABASE), "Deployment")
        metadata = {"managedFields": [*managers, STATUS]}
        if annotated:
            metadata["annotations"] = live["metadata"]["annotations"]
        found = json.dumps(json.dumps({"metadata": metadata, "spec": {"replicas": current}}))
        template = shutil.copytree(CHART, tmp_path / "relay") / "templates/_replicas.tpl"
        lookup = 'lookup "apps/v1" "Deployment" .Release.Namespace (include "relay.fullname" .)'
        assert lookup in template.read_text()
        template.write_text(template.read_text().replace(lookup, f"fromJson {found}"))
        rendered = engine.render(DATABASE | {"replicaCount": count}, tmp_path / "relay")
        return get_manifest(rendered, "Deployment")["spec"]["replicas"]

    return replicas


@pytest.mark.parametrize(("current", "count"), [(3, 2), (1, 2), (5, 5)])
def test_server_side_apply_keeps_the_replica_count_set_by_kubectl(upgrade, current, count):
    assert upgrade([HELM_4, SCALE], current, count) == current


def test_upgrade_from_a_chart_without_the_annotation_keeps_the_count_set_by_kubectl(upgrade):
    assert upgrade([HELM_4, SCALE], 6, 4, annotated=False) == 6


@pytest.mark.parametrize("managers", [[HELM_4], [HELM_4, RESTART], [HELM_3, SCALE]])
def test_replica_count_value_applies_if_no_field_manager_conflicts(upgrade, managers):
    assert upgrade(managers, 3, 5) == 5


def test_conflicting_replica_count_is_rejected_with_a_kubectl_scale_command(upgrade):
    with pytest.raises(RenderError, match="`kubectl --namespace outbox scale deploy/relay --replicas=5`"):
        upgrade([HELM_4, SCALE], 3, 5)
