"""Builds container images as archives that a cluster can load."""

import hashlib
import io
import json
import os
import platform
import subprocess
import sys
import tarfile
from pathlib import Path

from relay import __version__
from relay.local.sandbox import Sandbox, is_root
from tests.release.cluster import page
from tests.release.cluster.cluster import UnavailableError
from tests.release.image.archive import REPOSITORY, archive_path
from tests.support import external_tools
from tests.support.markdown import ROOT

#: Must match the image name in node/containerd.toml.
PAUSE = "localhost/pause:1"


def build_with_docker(folder: Path, tree: Path, tag: str) -> Path:
    """Builds `tree` with the guide's command and the real base image. Machines with kind or k3d have Docker."""
    name, file = f"{REPOSITORY}:{tag}", folder / f"{tag}.tar"
    build = page.command("docker build").replace(f"{REPOSITORY}:{__version__}", name)
    subprocess.run(["bash", "-c", build], cwd=tree, check=True)
    try:
        subprocess.run(["docker", "save", "--output", str(file), name], check=True)
    finally:
        subprocess.run(["docker", "rmi", name], stdout=subprocess.DEVNULL, check=False)
    return file


def build_with_buildah(tree: Path, tag: str) -> Path:
    """Builds `tree` as `tests/release/image` does, unless the image is already in .cache."""
    file = archive_path(tree, tag)
    if file.exists():
        return file
    if not is_root():
        raise UnavailableError("to build the image without Docker needs root")
    with Sandbox() as sandbox:
        # Separate mount and PID namespaces ensure that an interrupted build leaves no processes or mounts behind.
        isolated = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        argv = [*isolated, sys.executable, "-m", "tests.release.image.archive", str(sandbox.path), str(tree), tag]
        log, variables = sandbox.path / "log", {"TMPDIR": str(sandbox.path), "PYTHONPATH": str(ROOT)}
        build = sandbox.start(argv, log=log, env=os.environ | variables)
        code = build.wait()
        sandbox.untrack(build)
        assert code == 0, f"the image of {tree} was not built:\n{log.read_text()}"
    return file


def build_pause_image(folder: Path) -> Path:
    """Writes the pause image, which holds a pod's namespaces. It uses Debian's statically linked catatonit."""
    layer = _tar({"catatonit": Path(external_tools.require("catatonit")).read_bytes()})
    configuration = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": {"Entrypoint": ["/catatonit", "-P"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [PAUSE], "Layers": ["layer.tar"]}]
    described = {"config.json": json.dumps(configuration).encode(), "manifest.json": json.dumps(manifest).encode()}
    file = folder / "pause.tar"
    file.write_bytes(_tar(described | {"layer.tar": layer}))
    return file


def _tar(files: dict[str, bytes]) -> bytes:
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            tar.addfile(member, io.BytesIO(content))
    return written.getvalue()
