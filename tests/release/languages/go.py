"""Where Go keeps its modules and builds between runs."""

from tests.support.repository import ROOT

GO_CACHE = ROOT / ".cache" / "go"
