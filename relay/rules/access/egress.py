"""Egress policy (SSRF protection): decides which IP addresses a delivery may connect to.

The check applies to the resolved address that the socket then connects to, so DNS rebinding cannot evade it. Operators
choose the destinations, so the default policy (`any`) allows private addresses. Every policy rejects cloud metadata
addresses, which serve credentials, and addresses that cannot host a webhook, such as multicast.

If an IPv6 address embeds an IPv4 address (IPv4-mapped, NAT64, 6to4, Teredo), the embedded address is checked, because
packets are routed there. A network-specific NAT64 prefix cannot be recognized, so on such a network the NAT64 gateway
must reject private addresses itself.
"""

import functools
import unicodedata
from ipaddress import (
    IPv4Address,
    IPv4Network,
    IPv6Address,
    IPv6Network,
    ip_address,
    ip_network,
)

_Address = IPv4Address | IPv6Address
_Network = IPv4Network | IPv6Network

_LOW_32_BITS_ARE_IPV4 = (
    IPv6Network("::ffff:0:0/96"),  # IPv4-mapped
    IPv6Network("::ffff:0:0:0/96"),  # IPv4-translated, RFC 2765
    IPv6Network("64:ff9b::/96"),  # NAT64, RFC 6052
)
_LOCAL_NAT64 = IPv6Network("64:ff9b:1::/48")  # RFC 8215
_LOCAL_NAT64_LENGTHS = (96, 64, 56, 48)  # the prefix lengths of RFC 6052, section 2.2, that fit in this /48
_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-_.")
_MAX_LABEL_LENGTH = 63  # RFC 1035, section 2.3.4
_GLOBAL_UNICAST = IPv6Network("2000::/3")  # the only IPv6 space that is allocated so far
# Special-purpose address blocks from IANA's IPv4 and IPv6 registries, which the `public` policy rejects. Blocks that
# _GLOBAL_UNICAST, _ALWAYS_BLOCKED or _effective_addresses already handle are omitted. The few globally reachable blocks
# are included, because they serve other protocols, often from the nearest router. The standard library's `is_global` is
# not used, because its list changes in almost every Python release.
_SPECIAL_PURPOSE: tuple[_Network, ...] = (
    IPv4Network("10.0.0.0/8"),  # private
    IPv4Network("100.64.0.0/10"),  # carrier-grade NAT
    IPv4Network("127.0.0.0/8"),  # loopback
    IPv4Network("172.16.0.0/12"),  # private
    IPv4Network("192.0.0.0/24"),  # IETF protocols
    IPv4Network("192.0.2.0/24"),  # documentation
    IPv4Network("192.31.196.0/24"),  # AS112
    IPv4Network("192.52.193.0/24"),  # multicast tunnels
    IPv4Network("192.88.99.0/24"),  # 6to4 and 6a44 relays
    IPv4Network("192.168.0.0/16"),  # private
    IPv4Network("192.175.48.0/24"),  # AS112
    IPv4Network("198.18.0.0/15"),  # benchmarks
    IPv4Network("198.51.100.0/24"),  # documentation
    IPv4Network("203.0.113.0/24"),  # documentation
    IPv4Network("240.0.0.0/4"),  # reserved
    IPv6Network("2001::/23"),  # IETF protocols
    IPv6Network("2001:db8::/32"),  # documentation
    IPv6Network("2620:4f:8000::/48"),  # AS112
    IPv6Network("3fff::/20"),  # documentation
)
_ALWAYS_BLOCKED: tuple[tuple[_Network, str], ...] = (
    (IPv4Network("169.254.0.0/16"), "link-local, where clouds serve credentials"),
    (IPv6Network("fe80::/10"), "link-local"),
    (IPv6Network("fd00:ec2::/32"), "the metadata range of AWS"),
    (IPv6Network("fd20:ce::/32"), "the metadata range of Google Cloud"),
    (IPv6Network("fd00:c1::a9fe:a9fe/128"), "the metadata address of Oracle Cloud"),
    (IPv4Network("192.0.0.192/32"), "the metadata address of Oracle Cloud"),
    (IPv4Network("168.63.129.16/32"), "the metadata address of Azure"),
    (IPv4Network("100.100.100.200/32"), "the metadata address of Alibaba Cloud"),
    (IPv4Network("224.0.0.0/4"), "multicast"),
    (IPv6Network("ff00::/8"), "multicast"),
    (IPv4Network("0.0.0.0/8"), "unspecified"),
    (IPv6Network("::/128"), "unspecified"),
    (IPv4Network("255.255.255.255/32"), "broadcast"),
)


def address_error(address: str, policy: str | tuple[str, ...]) -> str | None:
    """Returns an error message if `policy` forbids connecting to the IP address `address`, otherwise None.

    `address` may include an IPv6 zone id. `policy` is `any`, `public` (only addresses that are routed on the Internet)
    or a tuple of CIDR networks. Raises ValueError for any other policy.
    """
    try:
        outer = ip_address(address)
    except ValueError:
        return f"{address!r} is not an IP address"
    for ip in _effective_addresses(outer):
        via = "" if ip == outer else f" (embedded in {outer})"
        if blocked_reason := next((reason for network, reason in _ALWAYS_BLOCKED if ip in network), None):
            return f"{ip} is {blocked_reason}; no policy allows it{via}"
        if not _is_allowed(ip, policy):
            policy_text = policy if isinstance(policy, str) else ", ".join(policy)
            return f"{ip} is outside the destination's egress policy ({policy_text}){via}"
    return None


def canonical_host(host: str) -> str:
    """Normalizes a URL's host: an IP address is converted to standard notation, and a name to lowercase.

    IPv4 addresses may be abbreviated, decimal, octal or hexadecimal (inet_aton, WHATWG URL section 3.5), and may end in
    a dot. Brackets are removed from IPv6 addresses. Full-width characters are converted to ASCII, as DNS resolvers do.
    """
    text = unicodedata.normalize("NFKC", host).replace("\N{IDEOGRAPHIC FULL STOP}", ".").lower()
    if text.startswith("[") and text.endswith("]"):
        try:
            return str(IPv6Address(text[1:-1]))
        except ValueError:
            return text
    number = _inet_aton(text.removesuffix("."))
    if number is not None:
        return str(IPv4Address(number))
    try:
        return str(IPv6Address(text))
    except ValueError:
        return text


def host_error(host: str) -> str | None:
    """Returns an error message if a URL's host is malformed or blocked by every egress policy, otherwise None.

    `host` must not include brackets. Nonstandard IP address notations such as `0x7f.1` (WHATWG URL section 3.5) are
    rejected, because programs parse them differently and they could be used to evade a rule. The message suggests the
    standard notation.
    """
    canonical = canonical_host(host)
    if is_address(canonical):
        if blocked_reason := address_error(canonical, "any"):
            return blocked_reason
        if not is_address(host):
            return f"{host} is an unusual notation of {canonical}; write {canonical}"
        return f"{host} has a zone id, which only link-local addresses need" if "%" in host else None
    return _host_name_error(host, canonical)


def _host_name_error(host: str, canonical: str) -> str | None:
    if canonical != host.lower():
        return f"{host} is equivalent to {canonical}; write {canonical}"
    if ":" in host or not set(filter(str.isascii, canonical)) <= _NAME_CHARACTERS:
        return f"{host} is not a host name (labels of letters, digits, - and _, separated by dots)"
    labels = canonical.removesuffix(".").split(".")
    if not all(0 < len(label) <= _MAX_LABEL_LENGTH for label in labels):
        return f"{host} has an empty label, or one with more than {_MAX_LABEL_LENGTH} characters"
    ends_in_number = _parse_number(labels[-1]) is not None or labels[-1].isdecimal()
    return f"{host} ends in a number but is not an IPv4 address, so it never resolves" if ends_in_number else None


def in_networks(address: str, cidrs: tuple[str, ...]) -> bool:
    """Whether `address` is in any of the networks `cidrs`. An IPv4-mapped IPv6 address is compared as IPv4."""
    if not is_address(address):
        return False
    ip = ip_address(address)
    return any((getattr(ip, "ipv4_mapped", None) or ip) in network for network in _parse_networks(cidrs))


def is_loopback(name: str) -> bool:
    """Whether requests to this host stay on this machine."""
    try:
        return ip_address(name).is_loopback
    except ValueError:
        return name == "localhost" or name.endswith(".localhost")


def is_address(host: str) -> bool:
    """Whether `host` is an IP address in standard notation, without brackets."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_documentation_name(host: str) -> bool:
    """Whether a lowercase host name ends in `.example`, which RFC 2606 reserves for documentation."""
    return host.removesuffix(".").endswith(".example")


def _effective_addresses(ip: _Address) -> tuple[_Address, ...]:
    """Returns the addresses that packets to `ip` are routed to: its embedded IPv4 addresses if any, otherwise `ip`."""
    if isinstance(ip, IPv4Address):
        return (ip,)
    if any(ip in network for network in _LOW_32_BITS_ARE_IPV4):
        return (IPv4Address(int(ip) & 0xFFFF_FFFF),)
    if ip in _LOCAL_NAT64:
        return _nat64_candidates(ip)
    if int(ip) >> 32 == 0 and int(ip) > 1:  # IPv4-compatible, RFC 4291 section 2.5.5.1
        return (IPv4Address(int(ip)),)
    if ip.sixtofour is not None:
        return (ip.sixtofour,)
    return ip.teredo or (ip,)


def _nat64_candidates(ip: IPv6Address) -> tuple[IPv4Address, ...]:
    """Returns the IPv4 addresses that a local-use NAT64 address may embed, one per possible prefix length.

    Only the NAT64 gateway knows the actual prefix length. Gateways ignore the bits after the embedded address, so those
    bits do not reveal the length either. A wrong length usually yields an address in 0.0.0.0/8. No connection is
    possible to that range or to a multicast address, so such candidates are returned only if there are no others.
    """
    packed = ip.packed[:8] + ip.packed[9:]  # bits 64 to 71 are never part of the address
    starts = (length // 8 - (length > 64) for length in _LOCAL_NAT64_LENGTHS)
    candidates = tuple(IPv4Address(packed[start : start + 4]) for start in starts)
    return (
        tuple(candidate for candidate in candidates if candidate.packed[0] != 0 and not candidate.is_multicast)
        or candidates
    )


def _is_allowed(ip: _Address, policy: str | tuple[str, ...]) -> bool:
    match policy:
        case "any":
            return True
        case "public":
            return (ip.version == 4 or ip in _GLOBAL_UNICAST) and not any(ip in network for network in _SPECIAL_PURPOSE)
        case tuple():
            return any(ip in network for network in _parse_networks(policy))
        case _:
            raise ValueError(f"egress policy {policy!r} is not any, public or a list of networks")


@functools.lru_cache(maxsize=1024)
def _parse_networks(cidrs: tuple[str, ...]) -> tuple[_Network, ...]:
    return tuple(ip_network(cidr, strict=False) for cidr in cidrs)


def _inet_aton(text: str) -> int | None:
    parts = text.split(".")
    if len(parts) > 4:
        return None
    numbers = [_parse_number(part) for part in parts]
    *leading, last = numbers
    if last is None or last >= 256 ** (5 - len(parts)):
        return None
    value = last
    for index, number in enumerate(leading):
        if number is None or number > 255:
            return None
        value += number << (8 * (3 - index))
    return value


def _parse_number(part: str) -> int | None:
    digits, base = (part[2:] or "0", 16) if part.startswith("0x") else (part, 8 if part.startswith("0") else 10)
    if len(digits) > 32 or not digits.isascii() or not digits.isalnum():
        return None
    try:
        return int(digits, base)
    except ValueError:
        return None
