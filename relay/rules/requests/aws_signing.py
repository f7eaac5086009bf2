"""Selects and normalizes the request parts that AWS Signature Version 4 covers. botocore computes the signature."""

from urllib.parse import quote, unquote_to_bytes

#: The headers that signing adds to a request, in addition to Authorization.
SIGNATURE_HEADERS = ("X-Amz-Date", "X-Amz-Security-Token", "X-Amz-Content-SHA256")

_S3_SERVICES = frozenset({"s3", "s3-object-lambda", "s3-outposts"})
_AWS_HEADER_PREFIX = "x-amz-"
# Only these headers and X-Amz-* are signed. Load balancers and service meshes may rewrite others, such as traceparent,
# which would invalidate the signature.
_SIGNED_HEADERS = ("content-type", "idempotency-key")


def signed_headers(headers: list[tuple[str, str]]) -> dict[str, str]:
    """Returns the headers to sign, apart from Host and SIGNATURE_HEADERS, which are added during signing."""
    return {
        name: value
        for name, value in headers
        if (lower := name.lower()) in _SIGNED_HEADERS or lower.startswith(_AWS_HEADER_PREFIX)
    }


def without_aws_headers(headers: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Removes the `X-Amz-*` headers from the headers that a producer set on a job.

    Otherwise, a producer could use `X-Amz-Target` or `X-Amz-Copy-Source` to choose which AWS action runs with the
    operator's credentials.
    """
    return [(name, value) for name, value in headers if not name.lower().startswith(_AWS_HEADER_PREFIX)]


def canonical_target(target: str, service: str) -> str:
    """Returns the path and query in canonical form, with everything but unreserved characters percent-encoded.

    botocore signs the query as given, whereas AWS decodes and re-encodes it, so the signatures match only for the
    canonical form. The same applies to an S3 path, which is an object key. For other services, the path is unchanged.
    """
    path, _, query = target.partition("?")
    if service in _S3_SERVICES:
        path = quote(unquote_to_bytes(path), safe="/")
    if not query:
        return path
    # In a query, a plus stands for a space.
    pairs = [pair.replace("+", " ").split("=", 1) for pair in query.split("&") if pair]
    return path + "?" + "&".join("=".join(quote(unquote_to_bytes(part), safe="") for part in pair) for pair in pairs)
