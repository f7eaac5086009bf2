"""The location of Go's module and build cache, which is kept between test runs."""

from tests.support.repository import ROOT

GO_CACHE = ROOT / ".cache" / "go"
