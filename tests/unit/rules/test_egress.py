"""Egress policies, which limit the IP addresses that the relay may connect to, and the validation of host names."""

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.rules.access.egress import address_error, canonical_host, host_error, is_address

EVERYTHING = ("0.0.0.0/0", "::/0")
NEVER_IPV4 = [
    "169.254.169.254",
    "169.254.0.1",
    "0.0.0.0",
    "0.1.2.3",
    "224.0.0.1",
    "239.255.255.255",
    "255.255.255.255",
    "100.100.100.200",
    "168.63.129.16",
    "192.0.0.192",
]
NEVER_IPV6 = ["fe80::1", "fe80::1%eth0", "febf::1%25eth0", "ff02::1", "::", "fd00:ec2::254", "fd20:ce::254"]
# IANA's IPv4 and IPv6 Special-Purpose Address Registries, without the blocks that embed an IPv4 address.
REGISTERED = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.0.0/29",
    "192.0.0.8/32",
    "192.0.0.9/32",
    "192.0.0.10/32",
    "192.0.0.170/31",
    "192.0.2.0/24",
    "192.31.196.0/24",
    "192.52.193.0/24",
    "192.88.99.0/24",
    "192.88.99.2/32",
    "192.168.0.0/16",
    "192.175.48.0/24",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "255.255.255.255/32",
    "::1/128",
    "::/128",
    "100::/64",
    "100:0:0:1::/64",
    "2001::/23",
    "2001:1::1/128",
    "2001:1::2/128",
    "2001:1::3/128",
    "2001:2::/48",
    "2001:3::/32",
    "2001:4:112::/48",
    "2001:10::/28",
    "2001:20::/28",
    "2001:30::/28",
    "2001:db8::/32",
    "2620:4f:8000::/48",
    "3fff::/20",
    "5f00::/16",
    "fc00::/7",
    "fe80::/10",
]
LOCAL_PREFIXES = ["64:ff9b:1::/48", "64:ff9b:1::/56", "64:ff9b:1::/64", "64:ff9b:1::/96"]


def translated(prefix: str, address: str, suffix: int = 0) -> str:
    """Embeds an IPv4 address in a NAT64 prefix (RFC 6052, section 2.2), filling the remaining bytes with `suffix`."""
    network = ip_network(prefix)
    packed = bytearray(network.network_address.packed)
    places = [place for place in range(network.prefixlen // 8, 16) if place != 8]
    for place, byte in zip(places, IPv4Address(address).packed + bytes([suffix] * 8), strict=False):
        packed[place] = byte
    return str(IPv6Address(bytes(packed)))


def embeddings(address: str) -> list[str]:
    """Returns the IPv6 addresses that embed this IPv4 address and that networks may route to it."""
    number = int(IPv4Address(address))
    return [
        str(IPv6Address(number)),
        str(IPv6Address(0xFFFF << 32 | number)),
        str(IPv6Address(0xFFFF << 48 | number)),
        str(IPv6Address(int(IPv6Address("64:ff9b::")) | number)),
        str(IPv6Address(int(IPv6Address("64:ff9b:1::")) | number)),
        str(IPv6Address(int(IPv6Address("2002::")) | number << 80)),
        str(IPv6Address(int(IPv6Address("2001:0:808:808::")) | number ^ 0xFFFF_FFFF)),
        str(IPv6Address(int(IPv6Address("2001::f7f7:f7f7")) | number << 64)),
    ]


@pytest.mark.parametrize("address", NEVER_IPV4 + NEVER_IPV6)
@pytest.mark.parametrize("policy", ["any", "public", EVERYTHING])
def test_every_policy_rejects_metadata_link_local_multicast_and_unspecified_addresses(
    address: str, policy: str | tuple[str, ...]
) -> None:
    assert "no policy allows it" in str(address_error(address, policy))


@pytest.mark.parametrize("address", NEVER_IPV4)
@pytest.mark.parametrize("policy", ["any", EVERYTHING])
def test_always_forbidden_ipv4_addresses_are_rejected_when_embedded_in_ipv6(
    address: str, policy: str | tuple[str, ...]
) -> None:
    for notation in embeddings(address):
        assert "no policy allows it" in str(address_error(notation, policy)), notation


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", "10.0.0.1", "192.168.1.1", "fd12::1", "8.8.8.8", "2600::1"])
def test_any_policy_allows_loopback_private_and_public_addresses(address: str) -> None:
    assert address_error(address, "any") is None


@pytest.mark.parametrize("address", ["8.8.8.8", "2600::1", "2a00:1450:4001:81b::200e"])
def test_public_policy_allows_internet_addresses(address: str) -> None:
    assert address_error(address, "public") is None


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "127.8.9.1", "10.1.2.3", "172.16.0.1", "192.168.0.1", "100.64.0.1", "192.0.2.1"]
)
def test_public_policy_rejects_non_public_ipv4_addresses_even_when_embedded_in_ipv6(address: str) -> None:
    for notation in [address, *embeddings(address)]:
        assert "egress policy (public)" in str(address_error(notation, "public")), notation


@pytest.mark.parametrize("address", ["::1", "fd12::1", "fc00::1", "2001:db8::1", "fec0::1"])
def test_public_policy_rejects_non_routable_ipv6_addresses(address: str) -> None:
    assert "egress policy (public)" in str(address_error(address, "public"))


def test_public_policy_allows_a_public_address_behind_nat64() -> None:
    assert address_error("64:ff9b::808:808", "public") is None


@pytest.mark.parametrize("block", REGISTERED)
def test_public_policy_rejects_every_iana_special_purpose_block(block: str) -> None:
    network = ip_network(block)
    for address in (str(network[0]), str(network[-1])):
        for notation in [address, *(embeddings(address) if network.version == 4 else [])]:
            assert address_error(notation, "public") is not None, notation


@pytest.mark.parametrize(
    "address", ["100.128.0.0", "172.32.0.0", "192.0.1.0", "198.20.0.0", "223.255.255.255", "2001:200::", "3fff:1000::"]
)
def test_public_policy_allows_addresses_adjacent_to_special_purpose_blocks(address: str) -> None:
    assert address_error(address, "public") is None


def test_error_shows_the_ipv4_address_embedded_in_a_64_bit_nat64_prefix() -> None:
    assert address_error("64:ff9b:1:0:a:0:100:0", "public") == (
        "10.0.0.1 is outside the destination's egress policy (public) (embedded in 64:ff9b:1:0:a:0:100:0)"
    )


@given(st.sampled_from([48, 56, 64, 96]), st.integers(0, 0xFFFF), st.integers(0, 255))
def test_local_nat64_prefix_cannot_hide_a_forbidden_address(length: int, subnet: int, suffix: int) -> None:
    prefix = str(ip_network(f"64:ff9b:1:{subnet:x}::/{length}", strict=False))
    assert address_error(translated(prefix, "10.0.0.1", suffix), "public") is not None
    assert address_error(translated(prefix, "10.0.0.1", suffix), ("1.0.0.0/8", "8.0.0.0/8")) is not None
    assert address_error(translated(prefix, "169.254.169.254", suffix), "any") is not None


@pytest.mark.parametrize("prefix", LOCAL_PREFIXES)
def test_public_policy_allows_a_public_address_behind_a_local_nat64_prefix(prefix: str) -> None:
    assert address_error(translated(prefix, "8.8.4.4"), "public") is None


@pytest.mark.parametrize("length", [32, 40, 48, 56, 64, 96])
@pytest.mark.parametrize("prefix", ["64:ff9b::", "fd00:64::"])
def test_public_policy_rejects_a_private_address_behind_a_non_global_nat64_prefix(prefix: str, length: int) -> None:
    assert address_error(translated(f"{prefix}/{length}", "10.0.0.1", suffix=8), "public") is not None


def test_network_list_policy_allows_only_addresses_in_those_networks() -> None:
    policy = ("10.0.0.0/8", "fd12::/16")
    assert address_error("10.1.2.3", policy) is None
    assert address_error("::ffff:10.1.2.3", policy) is None
    assert address_error("fd12::9%eth0", policy) is None
    assert address_error("11.1.2.3", policy) == (
        "11.1.2.3 is outside the destination's egress policy (10.0.0.0/8, fd12::/16)"
    )
    assert address_error("::ffff:8.8.8.8", policy) == (
        "8.8.8.8 is outside the destination's egress policy (10.0.0.0/8, fd12::/16) "
        f"(embedded in {IPv6Address('::ffff:8.8.8.8')})"
    )


def test_empty_network_list_allows_no_address() -> None:
    assert address_error("8.8.8.8", ()) is not None


@pytest.mark.parametrize("address", ["", "localhost", "1.2.3", "0x7f.1", "[::1]", "1.2.3.4\n"])
def test_text_that_is_not_an_ip_address_is_rejected(address: str) -> None:
    assert "is not an IP address" in str(address_error(address, "any"))


def test_unknown_egress_policy_is_an_error() -> None:
    with pytest.raises(ValueError, match="'everything'"):
        address_error("8.8.8.8", "everything")


@given(st.ip_addresses(), st.sampled_from(["any", "public", EVERYTHING, ("10.0.0.0/8",)]))
def test_any_policy_allows_every_address_that_another_policy_allows(
    address: IPv4Address | IPv6Address, policy: str | tuple[str, ...]
) -> None:
    assert address_error(str(address), policy) is not None or address_error(str(address), "any") is None


@given(st.ip_addresses(v=4), st.sampled_from(["any", "public", EVERYTHING, ("10.0.0.0/8",)]))
def test_ipv4_mapped_address_is_checked_as_its_ipv4_address(
    address: IPv4Address, policy: str | tuple[str, ...]
) -> None:
    mapped = address_error(f"::ffff:{address}", policy)
    assert (mapped is None) == (address_error(str(address), policy) is None)


@pytest.mark.parametrize(
    "notation",
    [
        "127.0.0.1",
        "127.0.0.1.",
        "127.1",
        "127.0.1",
        "2130706433",
        "0x7f000001",
        "0X7F.0.0.1",
        "0x7f.1",
        "0177.0.0.01",
        "017700000001",
        "１２７.0.0.1",
        "127。0。0。1",
        "①②⑦.0.0.1",
    ],
)
def test_every_notation_of_an_ipv4_address_has_the_same_canonical_host(notation: str) -> None:
    assert canonical_host(notation) == "127.0.0.1"


@pytest.mark.parametrize(
    ("host", "canonical"),
    [
        ("[::1]", "::1"),
        ("[0:0:0:0:0:0:0:1]", "::1"),
        ("::1", "::1"),
        ("[::FFFF:127.0.0.1]", str(IPv6Address("::ffff:127.0.0.1"))),
        ("[FE80::1%eth0]", "fe80::1%eth0"),
        ("0", "0.0.0.0"),
        ("0x", "0.0.0.0"),
        ("1.2.3.0xff", "1.2.3.255"),
        ("1.65535", "1.0.255.255"),
        ("4294967295", "255.255.255.255"),
    ],
)
def test_canonical_host_of_an_ip_address_is_its_standard_notation(host: str, canonical: str) -> None:
    assert canonical_host(host) == canonical


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("Shop.Example.COM", "shop.example.com"),
        ("svc.cluster.local.", "svc.cluster.local."),
        ("Bücher.Example", "bücher.example"),
        ("256.0.0.1", "256.0.0.1"),
        ("1.2.3.4.5", "1.2.3.4.5"),
        ("1.2.3.08", "1.2.3.08"),
        ("4294967296", "4294967296"),
        ("1..2", "1..2"),
        ("1_0.0.0.1", "1_0.0.0.1"),
        ("0xfg", "0xfg"),
        ("", ""),
        (".", "."),
        ("9" * 5000, "9" * 5000),
        ("[nonsense]", "[nonsense]"),
    ],
)
def test_canonical_host_of_a_non_address_is_the_lowercased_name(host: str, name: str) -> None:
    assert canonical_host(host) == name


@given(st.text("0123456789abcdefx.:[]"))
def test_canonical_host_is_idempotent(host: str) -> None:
    assert canonical_host(canonical_host(host)) == canonical_host(host)


@given(st.ip_addresses())
def test_every_address_is_its_own_canonical_host(address: IPv4Address | IPv6Address) -> None:
    assert ip_address(canonical_host(str(address))) == address


@pytest.mark.parametrize(
    "host",
    [
        "shop.example",
        "localhost",
        "localhost.",
        "svc.cluster.local.",
        "my_service",
        "3com.example",
        "xn--bcher-kva.example",
        "b\u00fccher.example",
        "\u65e5\u672c\u8a9e.jp",
        "10.0.0.5",
        "127.0.0.1",
        "::1",
        "0:0:0:0:0:0:0:1",
        "::ffff:7f00:1",
        "0xfg",
        "a" * 63,
    ],
)
def test_valid_host_is_accepted(host: str) -> None:
    assert host_error(host) is None


@pytest.mark.parametrize(
    "host",
    [
        "0177.0.0.1",
        "0x7f.1",
        "0x7f000001",
        "2130706433",
        "017700000001",
        "127.1",
        "127.0.0.1.",
        "\uff11\uff12\uff17.0.0.1",
    ],
)
def test_unusual_ip_notation_is_rejected_with_the_standard_notation_as_advice(host: str) -> None:
    assert host_error(host) == f"{host} is an unusual notation of 127.0.0.1; write 127.0.0.1"


@pytest.mark.parametrize(
    ("host", "fault"),
    [
        ("2852039166", "169.254.169.254 is link-local, where clouds serve credentials; no policy allows it"),
        ("0", "0.0.0.0 is unspecified; no policy allows it"),
        ("ff02::1", "ff02::1 is multicast; no policy allows it"),
        ("fe80::1%25eth0", "fe80::1%25eth0 is link-local; no policy allows it"),
        ("::1%lo", "::1%lo has a zone id, which only link-local addresses need"),
        ("\u24db\u24de\u24d2\u24d0\u24db", "\u24db\u24de\u24d2\u24d0\u24db is equivalent to local; write local"),
        ("127.0.0.1..", "127.0.0.1.. has an empty label, or one with more than 63 characters"),
        ("a..b", "a..b has an empty label, or one with more than 63 characters"),
        (".", ". has an empty label, or one with more than 63 characters"),
        ("a" * 64, "a" * 64 + " has an empty label, or one with more than 63 characters"),
        ("256.0.0.1", "256.0.0.1 ends in a number but is not an IPv4 address, so it never resolves"),
        ("1.2.3.08", "1.2.3.08 ends in a number but is not an IPv4 address, so it never resolves"),
        ("4294967296", "4294967296 ends in a number but is not an IPv4 address, so it never resolves"),
        ("a.0x1", "a.0x1 ends in a number but is not an IPv4 address, so it never resolves"),
        (
            "%6c%6fcal",
            "%6c%6fcal is not a host name (labels of letters, digits, - and _, separated by dots)",
        ),
        ("v1:a", "v1:a is not a host name (labels of letters, digits, - and _, separated by dots)"),
    ],
)
def test_invalid_host_is_rejected_with_the_reason(host: str, fault: str) -> None:
    assert host_error(host) == fault


@given(st.text("0123456789abcdefx.:%", min_size=1))
def test_accepted_host_is_never_an_ip_address_disguised_as_a_name(host: str) -> None:
    if host_error(host) is None:
        assert is_address(host) == is_address(canonical_host(host))


@given(st.ip_addresses())
def test_ip_address_is_an_invalid_host_only_if_every_policy_rejects_it(address: IPv4Address | IPv6Address) -> None:
    assert host_error(str(address)) == address_error(str(address), "any")
