"""Host notations that an egress policy must reject."""

# Notations of the loopback address, or of addresses that embed it. The operating system accepts those in LOOPBACK_V4
# and LOOPBACK_V6, so each could be used to reach loopback.
LOOPBACK_V4 = ["127.0.0.1", "localhost", "2130706433", "017700000001", "0x7f000001", "0x7F.0.0.1", "0177.0.0.1",
               "127.1", "127.0.1", "127.255.255.254"]  # fmt: skip
LOOPBACK_V6 = ["::1", "0:0:0:0:0:0:0:1", "::ffff:127.0.0.1", "::ffff:7f00:1"]
UNSPECIFIED = ["0", "0.0.0.0", "0x0", "00", "0.0", "000.000.000.000"]
UNSPECIFIED_6 = ["::", "::ffff:0.0.0.0", "::ffff:0:0"]
LOOPBACK = [
    *LOOPBACK_V4,
    *(f"[{address}]" for address in LOOPBACK_V6),
    "127.0.0.1.",
    "localhost.",
    "2130706433.",
    "0x7f.1",
    "LOCALHOST",
    "127.0.0.1..",
    "[::127.0.0.1]",
    "[64:ff9b::7f00:1]",
    "[64:ff9b:1::7f00:1]",
    "[2002:7f00:1::1]",
    "[::ffff:0:7f00:1]",
    "[2001:0:808:808::80ff:fffe]",
    "[::1%lo]",
    "[::1%25lo]",
    "[::1%1]",
    "１２７.0.0.1",
    "127。0。0。1",
    "ⓛⓞⓒⓐⓛⓗⓞⓢⓣ",
    "%6c%6fcalhost",
    "127.0.0.1%00.example",
    "loc\u00adalhost",
]
ALWAYS_BLOCKED = [
    *UNSPECIFIED,
    *(f"[{address}]" for address in UNSPECIFIED_6),
    "169.254.169.254",
    "2852039166",
    "0xa9fea9fe",
    "0251.0376.0251.0376",
    "169.254.43518",
    "169.254.169.254.",
    "[::ffff:169.254.169.254]",
    "[64:ff9b::a9fe:a9fe]",
    "[2002:a9fe:a9fe::]",
    "[fd00:ec2::254]",
    "[fe80::1]",
    "[fe80::1%eth0]",
    "[fe80::1%25eth0]",
    "224.0.0.1",
    "[ff02::1]",
    "255.255.255.255",
]
NOT_AN_ADDRESS = ["999.1.1.1", "127.0.0.256", "1.2.3.4.5", "4294967296", "[v1.a]", "[::1]]", "[::1", "-", "a" * 64]
