//! Numbers of RFCs → the networks that they set apart, as go-sockaddr lists them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// The networks of an RFC; `None` for one that is not listed.
pub(super) fn networks_of(rfc: u32) -> Option<Vec<IpNet>> {
    Some(match rfc {
        919 => vec![BROADCAST],
        1112 | 3171 => vec![MULTICAST],
        1122 => vec![THIS_NETWORK, LOOPBACK],
        1918 => vec![TEN, TWENTY_BITS, SIXTEEN_BITS],
        2544 => vec![BENCHMARKS],
        2765 | 4038 => vec![MAPPED],
        2928 => vec![ASSIGNMENTS_V6],
        3056 => vec![SIX_TO_FOUR],
        3068 => vec![RELAYS, v6(0x2002_c058_6301 << 80, 120)],
        3330 => vec![
            THIS_NETWORK,
            TEN,
            LOOPBACK,
            LINK_LOCAL,
            TWENTY_BITS,
            TEST_1,
            RELAYS,
            SIXTEEN_BITS,
            BENCHMARKS,
            MULTICAST,
            RESERVED,
        ],
        3849 => vec![DOCUMENTATION_V6],
        3927 => vec![LINK_LOCAL],
        4193 => vec![UNIQUE_LOCAL],
        4291 => vec![
            UNSPECIFIED_V6,
            LOOPBACK_V6,
            v6(0, 96),
            MAPPED,
            LINK_LOCAL_V6,
            v6(0xfec0 << 112, 10),
            v6(0xff00 << 112, 8),
        ],
        4380 => vec![v6(0x2001 << 112, 32)],
        4773 => vec![v6(0x2001 << 112, 23)],
        4843 => vec![ORCHID],
        5180 => vec![v6(0x2001_0200 << 96, 48)],
        5735 => vec![TEST_1, TEST_2, TEST_3, BENCHMARKS],
        5737 => vec![TEST_1, TEST_2, TEST_3],
        6052 => vec![TRANSLATED],
        6333 | 7335 => vec![v4([192, 0, 0, 0], 29)],
        6598 => vec![SHARED],
        6666 => vec![DISCARD],
        6890 => SPECIAL_PURPOSE.to_vec(),
        _ => return None,
    })
}

/// RFC 6890, with all of `2001::/16`: so go-sockaddr reads it.
pub(super) static SPECIAL_PURPOSE: [IpNet; 24] = [
    THIS_NETWORK,
    TEN,
    SHARED,
    LOOPBACK,
    LINK_LOCAL,
    TWENTY_BITS,
    ASSIGNMENTS,
    TEST_1,
    RELAYS,
    SIXTEEN_BITS,
    BENCHMARKS,
    TEST_2,
    TEST_3,
    RESERVED,
    BROADCAST,
    LOOPBACK_V6,
    UNSPECIFIED_V6,
    TRANSLATED,
    MAPPED,
    DISCARD,
    ASSIGNMENTS_V6,
    SIX_TO_FOUR,
    UNIQUE_LOCAL,
    LINK_LOCAL_V6,
];

/// Those of RFC 6890 that no router passes on.
pub(super) static NOT_FORWARDED: [IpNet; 15] = [
    THIS_NETWORK,
    LOOPBACK,
    LINK_LOCAL,
    ASSIGNMENTS,
    TEST_1,
    TEST_2,
    TEST_3,
    RESERVED,
    BROADCAST,
    LOOPBACK_V6,
    UNSPECIFIED_V6,
    MAPPED,
    DOCUMENTATION_V6,
    ORCHID,
    LINK_LOCAL_V6,
];

const fn v4([a, b, c, d]: [u8; 4], length: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), length)
}

const fn v6(bits: u128, length: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::from_bits(bits)), length)
}

const THIS_NETWORK: IpNet = v4([0, 0, 0, 0], 8);
const TEN: IpNet = v4([10, 0, 0, 0], 8);
const SHARED: IpNet = v4([100, 64, 0, 0], 10);
const LOOPBACK: IpNet = v4([127, 0, 0, 0], 8);
const LINK_LOCAL: IpNet = v4([169, 254, 0, 0], 16);
const TWENTY_BITS: IpNet = v4([172, 16, 0, 0], 12);
const ASSIGNMENTS: IpNet = v4([192, 0, 0, 0], 24);
const TEST_1: IpNet = v4([192, 0, 2, 0], 24);
const RELAYS: IpNet = v4([192, 88, 99, 0], 24);
const SIXTEEN_BITS: IpNet = v4([192, 168, 0, 0], 16);
const BENCHMARKS: IpNet = v4([198, 18, 0, 0], 15);
const TEST_2: IpNet = v4([198, 51, 100, 0], 24);
const TEST_3: IpNet = v4([203, 0, 113, 0], 24);
const MULTICAST: IpNet = v4([224, 0, 0, 0], 4);
const RESERVED: IpNet = v4([240, 0, 0, 0], 4);
const BROADCAST: IpNet = v4([255, 255, 255, 255], 32);
const UNSPECIFIED_V6: IpNet = v6(0, 128);
const LOOPBACK_V6: IpNet = v6(1, 128);
const MAPPED: IpNet = v6(0xffff << 32, 96);
const TRANSLATED: IpNet = v6(0x0064_ff9b << 96, 96);
const DISCARD: IpNet = v6(0x0100 << 112, 64);
const ASSIGNMENTS_V6: IpNet = v6(0x2001 << 112, 16);
const ORCHID: IpNet = v6(0x2001_0010 << 96, 28);
const DOCUMENTATION_V6: IpNet = v6(0x2001_0db8 << 96, 32);
const SIX_TO_FOUR: IpNet = v6(0x2002 << 112, 16);
const UNIQUE_LOCAL: IpNet = v6(0xfc00 << 112, 7);
const LINK_LOCAL_V6: IpNet = v6(0xfe80 << 112, 10);
