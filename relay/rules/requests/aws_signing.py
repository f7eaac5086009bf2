"""Which parts of a request AWS Signature Version 4 covers, and how they are written. botocore computes it."""

from urllib.parse import quote, unquote_to_bytes

#: The headers that a signature adds, beside Authorization.
SIGNATURE_HEADERS = ("X-Amz-Date", "X-Amz-Security-Token", "X-Amz-Content-SHA256")

_S3 = frozenset({"s3", "s3-object-lambda", "s3-outposts"})
_PREFIX = "x-amz-"
# Load balancers and service meshes change other headers, such as traceparent, which would break the signature.
_SIGNED = ("content-type", "idempotency-key")


def signed_headers(headers: list[tuple[str, str]]) -> dict[str, str]:
    """Returns the headers that the signature covers, beside Host and its own."""
    return {name: value for name, value in headers if (low := name.lower()) in _SIGNED or low.startswith(_PREFIX)}


def without_aws_headers(headers: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Returns a producer's headers without those that AWS obeys.

    With `X-Amz-Target` or `X-Amz-Copy-Source`, a producer could choose what the operator's identity does.
    """
    return [(name, value) for name, value in headers if not name.lower().startswith(_PREFIX)]


def canonical_target(target: str, service: str) -> str:
    """Returns the same path and query, with exactly the reserved characters of each value percent-encoded.

    botocore signs a query as it is written, but AWS decodes it and encodes it again, so they agree only on this form.
    The same holds for the path at S3, where it is an object's key. Other services take the path as it is written.
    """
    path, _, query = target.partition("?")
    if service in _S3:
        path = quote(unquote_to_bytes(path), safe="/")
    if not query:
        return path
    # In a query, a plus stands for a space.
    pairs = [pair.replace("+", " ").split("=", 1) for pair in query.split("&") if pair]
    return path + "?" + "&".join("=".join(quote(unquote_to_bytes(each), safe="") for each in pair) for pair in pairs)
