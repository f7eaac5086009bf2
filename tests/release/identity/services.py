"""Servers of others for the recipes of docs/produce/bodies.md: moto's SQS and Meilisearch."""

from pathlib import Path

from tests.support.conda import from_conda_forge

MOTO, MEILISEARCH = ("moto==5.1.22", "python=3.13"), ("meilisearch==1.5.1",)
#: The namespace has no other users of these ports.
MOTO_PORT, MEILISEARCH_PORT = 5055, 7700
MEILISEARCH_KEY = "the-master-key-of-the-test"


def moto() -> list[str]:
    """Returns the command that runs moto."""
    return [str(from_conda_forge(*MOTO) / "python"), "-I", "-m", "moto.server", "-H", "127.0.0.1", f"-p{MOTO_PORT}"]


def meilisearch(folder: Path) -> list[str]:
    """Returns the command that runs Meilisearch with its files in `folder`."""
    places = [f"--db-path={folder / 'data'}", f"--dump-dir={folder / 'dumps'}"]
    options = [f"--http-addr=127.0.0.1:{MEILISEARCH_PORT}", f"--master-key={MEILISEARCH_KEY}", "--no-analytics"]
    return [str(from_conda_forge(*MEILISEARCH) / "meilisearch"), *places, *options]
