"""The moto server, which emulates SQS for the recipe in docs/produce/bodies.md."""

from tests.support.conda import install_from_conda

MOTO = ("moto==5.1.22", "python=3.13")
#: A fixed port is safe, because nothing else in the network namespace uses it.
MOTO_PORT = 5055


def moto() -> list[str]:
    """Returns the command that runs moto."""
    return [str(install_from_conda(*MOTO) / "python"), "-I", "-m", "moto.server", "-H", "127.0.0.1", f"-p{MOTO_PORT}"]
