"""Caches built images as archives in .cache, so that the image tests and cluster tests build each image only once.

An archive's name contains a digest of all build inputs, so an outdated image is never used.
"""

import hashlib
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from relay import __version__
from tests.release.image import store as image_store
from tests.release.image.store import BASE, IMAGE, Store, missing_prerequisites
from tests.support.repository import ROOT

CACHE = ROOT / ".cache/images"
#: The repository that docs/deploy/kubernetes.md pushes to.
REPOSITORY = "images.example/outbox-relay"


@contextmanager
def empty_store() -> Iterator[Store]:
    """Yields an image store in a temporary directory, which is removed afterward."""
    _require_tools()
    store = Store(Path(tempfile.mkdtemp(prefix="outbox-relay-image-")))
    try:
        yield store
    finally:
        store.close()


def build(store: Store, tree: Path = ROOT, tag: str = __version__) -> None:
    """Builds the Dockerfile of `tree` in `store`, and keeps the image as a file."""
    base = _file("base", [])
    if base.exists():
        store.buildah("pull", "--quiet", f"docker-archive:{base}")
    else:
        store.build_base(_self_contained_python())
        _keep(store, BASE, BASE, base)
    file = archive_path(tree, tag)
    store.build(tree, VERSION=__version__, REVISION="0123abc", CREATED="2026-01-01T00:00:00Z")
    _keep(store, IMAGE, f"{REPOSITORY}:{tag}", file)


def archive_path(tree: Path, tag: str) -> Path:
    """Returns the cache path for the image of `tree`'s current contents. The image is named REPOSITORY:`tag`."""
    return _file(tag, _context(tree))


def _require_tools() -> None:
    with tempfile.TemporaryDirectory(prefix="outbox-relay-image-") as folder:
        lacking = missing_prerequisites(Path(folder))
    assert not lacking, f"the image cannot be built here: {'; '.join(lacking)}"


def _self_contained_python() -> Path:
    # Debian's Python cannot be copied, because its files are spread across /usr.
    prefix = Path(sys.base_prefix)
    assert prefix != Path("/usr"), "create .venv with a Python outside /usr: the image's Python is copied from it"
    return prefix


def _context(tree: Path) -> list[Path]:
    """Returns the Dockerfile and the files that .dockerignore includes in the build context."""
    allowed = [tree / line[1:] for line in (tree / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    found = [path for top in allowed for path in (top, *top.rglob("*"))]
    return [tree / "Dockerfile", *sorted(path for path in found if path.is_file() and "__pycache__" not in path.parts)]


def _file(name: str, sources: Iterable[Path]) -> Path:
    digest = hashlib.sha256()
    for path in (Path(image_store.__file__), *sources):
        digest.update(b"\0".join((bytes(path), path.read_bytes(), b"")))
    return CACHE / name / f"{digest.hexdigest()[:16]}.tar"


def _keep(store: Store, image: str, name: str, file: Path) -> None:
    """Writes `image` to the archive `file` under the name `name`, and deletes the archives of earlier builds."""
    file.parent.mkdir(parents=True, exist_ok=True)
    for earlier in file.parent.iterdir():
        earlier.unlink()
    partial = file.with_suffix(".partial")
    store.buildah("push", "--quiet", image, f"docker-archive:{partial}:{name}")
    partial.rename(file)


if __name__ == "__main__":
    # The arguments are FOLDER TREE TAG. The caller removes FOLDER.
    _require_tools()
    build(Store(Path(sys.argv[1])), Path(sys.argv[2]), sys.argv[3])
