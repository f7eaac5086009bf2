"""Runs SeaweedFS, whose S3 gateway has an independent implementation of AWS Signature Version 4."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.release.identity.server_process import run_server
from tests.support.conda import install_from_conda

PACKAGE = "seaweedfs==4.18"
#: Fixed ports are safe, because nothing else in the network namespace uses them.
PORT, FILER_PORT = 8333, 8888
WRITER, READER = ("AKIAWRITER0000000000", "secret-of-the-writer"), ("AKIAREADER0000000000", "secret-of-the-reader")


@contextlib.contextmanager
def seaweed(sandbox: Sandbox, folder: Path) -> Iterator[str]:
    """Runs the server, and yields the address of its gateway."""
    identities = [
        {"name": name, "credentials": [{"accessKey": key, "secretKey": secret}], "actions": actions}
        for name, (key, secret), actions in (("writer", WRITER, ["Admin"]), ("reader", READER, ["Read"]))
    ]
    (folder / "s3.json").write_text(json.dumps({"identities": identities}))
    options = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", f"-dir={folder}", "-master.volumeSizeLimitMB=8"]
    command = [str(install_from_conda(PACKAGE) / "weed"), "server", *options, "-s3", f"-s3.config={folder / 's3.json'}"]
    with run_server(sandbox, command, PORT, folder / "log") as url:
        yield url
