"""A shell for operator commands, in which kubectl and Helm can reach only the test cluster."""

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

#: The timeout for one command or condition. It is long enough that only a real failure reaches it, even on a busy
#: machine.
CLUSTER_TIMEOUT_S = 600
#: `eventually` with the longer timeout that a cluster needs.
until = functools.partial(eventually, within_s=CLUSTER_TIMEOUT_S, every_s=0.5)


class Terminal:
    """Runs commands in `folder`, replacing the documentation's namespace `outbox` with the test's `namespace`."""

    def __init__(self, cluster: Cluster, major: str, folder: Path, namespace: str) -> None:
        self.folder = folder
        self.namespace = namespace
        # Drop HELM_KUBECONTEXT and similar variables, which could point to another cluster.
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
        """Runs a command, and returns its exit code and its combined stdout and stderr."""
        async with self.started(command) as process:
            try:
                output, _ = await asyncio.wait_for(process.communicate(), CLUSTER_TIMEOUT_S)
            except TimeoutError:
                raise AssertionError(f"$ {command}\ndid not end within {CLUSTER_TIMEOUT_S} s") from None
            return await process.wait(), output.decode()

    async def get(self, what: str) -> Any:
        """Returns the parsed JSON output of `kubectl get` in the test's namespace."""
        output = await self.run(f"kubectl --namespace outbox get {what} --output=json")
        return json.loads(output[output.index("{") :])  # a warning may come first

    @contextlib.asynccontextmanager
    async def started(self, command: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """Starts a command, and kills it if it is still running when the context exits."""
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
