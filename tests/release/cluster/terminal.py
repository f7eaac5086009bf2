"""An operator's shell, in which kubectl and Helm know no other cluster than the test's."""

import asyncio
import contextlib
import functools
import json
import os
import re
import shlex
import signal
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from tests.release.cluster.cluster import Cluster
from tests.support.waiting import eventually

#: For any one command or condition. It is reached only if something is broken, however busy the machine is.
CLUSTER_TIMEOUT_S = 600
#: `eventually` with a cluster's patience.
until = functools.partial(eventually, within_s=CLUSTER_TIMEOUT_S, every_s=0.5)


class Terminal:
    """Runs commands in `folder`. The pages' namespace `outbox` becomes `namespace`, which is the test's own."""

    def __init__(self, cluster: Cluster, major: str, folder: Path, namespace: str) -> None:
        self.folder = folder
        self.namespace = namespace
        # HELM_KUBECONTEXT and its kin would lead to another cluster.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("HELM_")}
        self._environment = inherited | {
            "PATH": os.pathsep.join((str(folder / "bin"), os.environ["PATH"])),
            "KUBECONFIG": str(cluster.kubeconfig),
            "KUBECACHEDIR": str(folder / "kubectl"),
            **{f"HELM_{kind}_HOME": str(folder / "helm") for kind in ("CACHE", "CONFIG", "DATA")},
        }
        (folder / "bin").mkdir()
        (folder / "bin/kubectl").symlink_to(cluster.kubectl)
        (folder / "bin/helm").symlink_to(cluster.helms[major] / "helm")

    async def run(self, command: str) -> str:
        """Returns the output of a command that must succeed."""
        code, output = await self.attempt(command)
        assert code == 0, f"$ {command}\n{output}\nexit code {code}"
        return output

    async def refused(self, command: str) -> str:
        """Returns the output of a command that must fail."""
        code, output = await self.attempt(command)
        assert code != 0, f"$ {command}\n{output}\nsucceeded, but must fail"
        return output

    async def attempt(self, command: str) -> tuple[int, str]:
        """Returns the exit code, and both streams of output as one."""
        async with self.started(command) as process:
            try:
                output, _ = await asyncio.wait_for(process.communicate(), CLUSTER_TIMEOUT_S)
            except TimeoutError:
                raise AssertionError(f"$ {command}\ndid not end within {CLUSTER_TIMEOUT_S} s") from None
            return await process.wait(), output.decode()

    async def get(self, what: str) -> Any:
        """What `kubectl get` says of objects in the namespace."""
        output = await self.run(f"kubectl --namespace outbox get {what} --output=json")
        return json.loads(output[output.index("{") :])  # a warning may come first

    @contextlib.asynccontextmanager
    async def started(self, command: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """A command that runs until the context ends, at most."""
        typed = re.sub(r"(?<=namespace )outbox(?![\w-])", self.namespace, command)
        process = await asyncio.create_subprocess_exec(
            *shlex.split("bash -e -o pipefail -c"),
            typed,
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            yield process
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.communicate()
