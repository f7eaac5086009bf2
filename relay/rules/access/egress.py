"""The rules for the addresses that a delivery may connect to.

The check applies to the resolved address that the socket then connects to, so a name that resolves differently a moment
later cannot evade it. Operators choose the destinations, so private addresses are allowed by default (`any`). Addresses
that cannot be a webhook, and addresses where clouds serve credentials, are refused by every policy. For an IPv6 address
that embeds an IPv4 address (mapped, NAT64, 6to4, Teredo), the embedded one is checked, since packets are routed there.
A NAT64 prefix from a network's own addresses cannot be recognised, so its translator has to refuse private addresses.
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
_LOCAL_NAT64_LENGTHS = (96, 64, 56, 48)  # those of RFC 6052, section 2.2, that fit into it
_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-_.")
_LONGEST_LABEL = 63  # RFC 1035, section 2.3.4
_GLOBAL_UNICAST = IPv6Network("2000::/3")  # the only IPv6 space that is allocated so far
# IANA's two registries of special-purpose addresses, as far as _GLOBAL_UNICAST, _NEVER and _reached leave them open.
# The few blocks that are globally reachable serve other protocols, often from the nearest router. `is_global` of the
# standard library has another list in almost every release of Python.
_SPECIAL: tuple[_Network, ...] = (
    IPv4Network("10.0.0.0/8"),  # private
    IPv4Network("100.64.0.0/10"),  # shared by a provider's customers
    IPv4Network("127.0.0.0/8"),  # loopback
    IPv4Network("172.16.0.0/12"),  # private
    IPv4Network("192.0.0.0/24"),  # IETF protocols
    IPv4Network("192.0.2.0/24"),  # documentation
    IPv4Network("192.31.196.0/24"),  # AS112
    IPv4Network("192.52.193.0/24"),  # multicast tunnels
    IPv4Network("192.88.99.0/24"),  # relays of 6to4 and 6a44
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
_NEVER: tuple[tuple[_Network, str], ...] = (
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
    """Returns why a connection to `address` (an IP address as text, zone id allowed) is refused, or None if it is not.

    `policy` is `any`, `public` (only addresses that are routed on the Internet) or a tuple of CIDR networks. Raises
    ValueError for any other policy.
    """
    try:
        outer = ip_address(address)
    except ValueError:
        return f"{address!r} is not an IP address"
    for ip in _reached(outer):
        via = "" if ip == outer else f" (embedded in {outer})"
        if never := next((why for network, why in _NEVER if ip in network), None):
            return f"{ip} is {never}; no policy allows it{via}"
        if not _allowed(ip, policy):
            named = policy if isinstance(policy, str) else ", ".join(policy)
            return f"{ip} is outside the destination's egress policy ({named}){via}"
    return None


def canonical_host(host: str) -> str:
    """Returns a URL's host in its usual notation if it is an address, else in lower case.

    IPv4 addresses may be short, decimal, octal or hexadecimal (inet_aton, WHATWG URL section 3.5) and end in a dot.
    IPv6 addresses lose their brackets. Full-width characters become ASCII, as in resolvers.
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
    """Returns why nothing can be delivered to a URL's host under any policy, or None if it is valid.

    `host` has no brackets. Unusual notations of an address (WHATWG URL section 3.5) are refused, and the message names
    the usual one: since programs read them differently, they could be used to evade a rule.
    """
    canonical = canonical_host(host)
    if is_address(canonical):
        if never := address_error(canonical, "any"):
            return never
        if not is_address(host):
            return f"{host} is an unusual notation of {canonical}; write {canonical}"
        return f"{host} has a zone id, which only link-local addresses need" if "%" in host else None
    return _name_fault(host, canonical)


def _name_fault(host: str, canonical: str) -> str | None:
    if canonical != host.lower():
        return f"{host} is equivalent to {canonical}; write {canonical}"
    if ":" in host or not set(filter(str.isascii, canonical)) <= _NAME_CHARACTERS:
        return f"{host} is not a host name (labels of letters, digits, - and _, separated by dots)"
    labels = canonical.removesuffix(".").split(".")
    if not all(0 < len(label) <= _LONGEST_LABEL for label in labels):
        return f"{host} has an empty label, or one with more than {_LONGEST_LABEL} characters"
    ends_in_number = _number(labels[-1]) is not None or labels[-1].isdecimal()
    return f"{host} ends in a number but is not an IPv4 address, so it never resolves" if ends_in_number else None


def in_networks(address: str, cidrs: tuple[str, ...]) -> bool:
    """Whether an address is in one of these networks. An IPv4 address may be mapped to IPv6."""
    if not is_address(address):
        return False
    ip = ip_address(address)
    return any((getattr(ip, "ipv4_mapped", None) or ip) in network for network in _networks(cidrs))


def is_loopback(name: str) -> bool:
    """Whether requests to this host stay on this machine."""
    try:
        return ip_address(name).is_loopback
    except ValueError:
        return name == "localhost" or name.endswith(".localhost")


def is_address(host: str) -> bool:
    """Whether `host`, without brackets, is an address in its usual notation."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_documentation_name(host: str) -> bool:
    """Whether a host in lower case is below `.example`, which RFC 2606 reserves for documentation."""
    return host.removesuffix(".").endswith(".example")


def _reached(ip: _Address) -> tuple[_Address, ...]:
    """Returns the addresses that packets to `ip` are routed to: those that it embeds, or itself."""
    if isinstance(ip, IPv4Address):
        return (ip,)
    if any(ip in network for network in _LOW_32_BITS_ARE_IPV4):
        return (IPv4Address(int(ip) & 0xFFFF_FFFF),)
    if ip in _LOCAL_NAT64:
        return _translations(ip)
    if int(ip) >> 32 == 0 and int(ip) > 1:  # IPv4-compatible, RFC 4291 section 2.5.5.1
        return (IPv4Address(int(ip)),)
    if ip.sixtofour is not None:
        return (ip.sixtofour,)
    return ip.teredo or (ip,)


def _translations(ip: IPv6Address) -> tuple[IPv4Address, ...]:
    """Returns the IPv4 address for each length of the prefix, since only the translator knows which one it has.

    Translators ignore the bits after the address, so these do not reveal the length either. A wrong length mostly gives
    an address in 0.0.0.0/8. No connection reaches that or a multicast address, so they count only if no other is left.
    """
    packed = ip.packed[:8] + ip.packed[9:]  # bits 64 to 71 are never part of the address
    starts = (length // 8 - (length > 64) for length in _LOCAL_NAT64_LENGTHS)
    every = tuple(IPv4Address(packed[start : start + 4]) for start in starts)
    return tuple(each for each in every if each.packed[0] != 0 and not each.is_multicast) or every


def _allowed(ip: _Address, policy: str | tuple[str, ...]) -> bool:
    match policy:
        case "any":
            return True
        case "public":
            return (ip.version == 4 or ip in _GLOBAL_UNICAST) and not any(ip in network for network in _SPECIAL)
        case tuple():
            return any(ip in network for network in _networks(policy))
        case _:
            raise ValueError(f"egress policy {policy!r} is not any, public or a list of networks")


@functools.lru_cache(maxsize=1024)
def _networks(cidrs: tuple[str, ...]) -> tuple[_Network, ...]:
    return tuple(ip_network(cidr, strict=False) for cidr in cidrs)


def _inet_aton(text: str) -> int | None:
    parts = text.split(".")
    if len(parts) > 4:
        return None
    numbers = [_number(part) for part in parts]
    *leading, last = numbers
    if last is None or last >= 256 ** (5 - len(parts)):
        return None
    value = last
    for place, number in enumerate(leading):
        if number is None or number > 255:
            return None
        value += number << (8 * (3 - place))
    return value


def _number(part: str) -> int | None:
    digits, base = (part[2:] or "0", 16) if part.startswith("0x") else (part, 8 if part.startswith("0") else 10)
    if len(digits) > 32 or not digits.isascii() or not digits.isalnum():
        return None
    try:
        return int(digits, base)
    except ValueError:
        return None
