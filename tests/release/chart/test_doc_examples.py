"""The example Helm values in the documentation render and have the documented effect."""

import functools
import operator
import re
from pathlib import Path

import pytest
import yaml

from relay.telemetry import instruments
from tests.release.chart.pod import containers, get_manifest, pod_specs
from tests.support.chart.helm import CHART, Engine, Helm4
from tests.support.markdown import snippet, text

PAGE = "docs/deploy/kubernetes.md"
VALUES = "docs/deploy/chart-examples.md"
CLOUDS = "docs/deploy/clouds.md"
PAGES = (PAGE, VALUES, "docs/produce/portal.md", "docs/deploy/endpoint-proxy.md", CLOUDS)
EXAMPLES = [(page, name) for page in PAGES for name in re.findall(r"<!-- test: (values \w+) -->", text(page))]


@pytest.mark.parametrize(("page", "example"), EXAMPLES)
def test_every_documented_values_example_lints_and_renders(engine: Engine, page: str, example: str) -> None:
    values = yaml.safe_load(snippet(page, example))
    assert engine.lint(values) == []
    assert engine.render(values)


@pytest.mark.parametrize(("page", "example"), EXAMPLES)
def test_every_example_meets_the_restricted_pod_security_standard(page: str, example: str) -> None:
    for pod in pod_specs(Helm4().render(yaml.safe_load(snippet(page, example)))).values():
        for container in containers(pod):
            context = pod["securityContext"] | container.get("securityContext", {})
            assert context.get("allowPrivilegeEscalation") is False
            assert context["capabilities"] == {"drop": ["ALL"]}
            assert (context["runAsNonRoot"], context["seccompProfile"]) == (True, {"type": "RuntimeDefault"})
        assert {kind for volume in pod["volumes"] for kind in volume} <= {"name", "configMap", "emptyDir", "projected"}


@pytest.mark.parametrize(("example", "path"), [("argocd", ["source", "helm", "valuesObject"]), ("flux", ["values"])])
def test_argocd_and_flux_example_values_render(engine: Engine, example: str, path: list[str]) -> None:
    assert engine.render(functools.reduce(operator.getitem, path, yaml.safe_load(snippet(PAGE, example))["spec"]))


def test_documented_values_install_alerts_and_dashboards(engine: Engine) -> None:
    rendered = engine.render(yaml.safe_load(snippet(VALUES, "values monitoring")))
    alerts, dashboards = (
        get_manifest(rendered, "PrometheusRule"),
        get_manifest(rendered, "ConfigMap", "relay-dashboards"),
    )
    assert alerts["spec"] == yaml.safe_load((CHART / "rules/relay.yaml").read_text())
    files = {file.name: file.read_text() for file in (CHART / "dashboards").glob("*.json")}
    assert files
    assert dashboards["data"] == files


def test_documented_autoscaling_metric_exists() -> None:
    assert set(re.findall(r"relay_\w+", text(PAGE) + text(VALUES))) == {"relay_backlog_age_seconds"}
    assert "relay.backlog.age" in Path(instruments.__file__).read_text()


def test_keda_scaled_object_targets_the_charts_deployment(engine: Engine) -> None:
    rendered = engine.render(yaml.safe_load(snippet(VALUES, "values keda")))
    spec, deployment = get_manifest(rendered, "ScaledObject")["spec"], get_manifest(rendered, "Deployment")
    assert spec["scaleTargetRef"]["name"] == deployment["metadata"]["name"]
    assert "replicas" not in deployment["spec"]
    [waits, cpu] = spec["triggers"]
    assert (waits["metadata"]["query"], cpu["metadata"]["value"]) == ("SELECT outbox.longest_wait_s()", "700m")
    [secret] = get_manifest(rendered, "TriggerAuthentication")["spec"]["secretTargetRef"]
    assert (secret["name"], secret["key"]) == ("relay-database", "dsn")


def test_ingress_and_http_route_use_the_configured_admin_path(engine: Engine) -> None:
    values = yaml.safe_load(snippet(VALUES, "values admin"))
    values["config"]["web"]["admin_path"] = "/relay"
    rendered = engine.render(values | {"httpRoute": {"enabled": True, "parentRefs": [{"name": "public"}]}})
    assert get_manifest(rendered, "Ingress")["spec"]["rules"][0]["http"]["paths"][0]["path"] == "/relay"
    assert get_manifest(rendered, "HTTPRoute")["spec"]["rules"][0]["matches"][0]["path"]["value"] == "/relay"


def test_keda_polling_interval_is_rendered_with_cached_metrics(engine: Engine) -> None:
    values = yaml.safe_load(snippet(VALUES, "values keda"))
    values["autoscaling"]["keda"]["pollingInterval"] = 60
    spec = get_manifest(engine.render(values), "ScaledObject")["spec"]
    assert spec["pollingInterval"] == 60
    # KEDA rejects `useCachedMetrics` on a CPU trigger.
    assert [each.get("useCachedMetrics") for each in spec["triggers"]] == [True, None]


def test_gke_health_check_uses_the_route_backend_and_the_readiness_probe_path(engine: Engine) -> None:
    rendered = engine.render(yaml.safe_load(snippet(VALUES, "values gke")))
    policy = get_manifest(rendered, "HealthCheckPolicy")["spec"]
    [backend] = get_manifest(rendered, "HTTPRoute")["spec"]["rules"][0]["backendRefs"]
    [replica] = get_manifest(rendered, "Deployment")["spec"]["template"]["spec"]["containers"]
    assert policy["targetRef"] == {"group": "", "kind": "Service", "name": backend["name"]}
    assert policy["default"]["config"]["httpHealthCheck"]["requestPath"] == replica["readinessProbe"]["httpGet"]["path"]
