//! Lists the networks reserved by various RFCs, following go-sockaddr's tables.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// Returns the networks that an RFC reserves, or `None` if the RFC is not listed.
pub(super) fn rfc_networks(rfc: u32) -> Option<Vec<IpNet>> {
    Some(match rfc {
        919 => vec![BROADCAST],
        1112 | 3171 => vec![MULTICAST],
        1122 => vec![THIS_NETWORK, LOOPBACK],
        1918 => vec![PRIVATE_10, PRIVATE_172_16, PRIVATE_192_168],
        2544 => vec![BENCHMARKS],
        2765 | 4038 => vec![IPV4_MAPPED],
        2928 => vec![IETF_ASSIGNMENTS_V6],
        3056 => vec![SIX_TO_FOUR],
        3068 => vec![SIX_TO_FOUR_RELAY, ipv6_net(0x2002_c058_6301 << 80, 120)],
        3330 => vec![
            THIS_NETWORK,
            PRIVATE_10,
            LOOPBACK,
            LINK_LOCAL,
            PRIVATE_172_16,
            TEST_NET_1,
            SIX_TO_FOUR_RELAY,
            PRIVATE_192_168,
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
            ipv6_net(0, 96),
            IPV4_MAPPED,
            LINK_LOCAL_V6,
            ipv6_net(0xfec0 << 112, 10),
            ipv6_net(0xff00 << 112, 8),
        ],
        4380 => vec![ipv6_net(0x2001 << 112, 32)],
        4773 => vec![ipv6_net(0x2001 << 112, 23)],
        4843 => vec![ORCHID],
        5180 => vec![ipv6_net(0x2001_0200 << 96, 48)],
        5735 => vec![TEST_NET_1, TEST_NET_2, TEST_NET_3, BENCHMARKS],
        5737 => vec![TEST_NET_1, TEST_NET_2, TEST_NET_3],
        6052 => vec![NAT64],
        6333 | 7335 => vec![ipv4_net([192, 0, 0, 0], 29)],
        6598 => vec![SHARED_ADDRESS_SPACE],
        6666 => vec![DISCARD],
        6890 => SPECIAL_PURPOSE.to_vec(),
        _ => return None,
    })
}

/// The special-purpose networks of RFC 6890. As in go-sockaddr, this includes all of `2001::/16`.
pub(super) static SPECIAL_PURPOSE: [IpNet; 24] = [
    THIS_NETWORK,
    PRIVATE_10,
    SHARED_ADDRESS_SPACE,
    LOOPBACK,
    LINK_LOCAL,
    PRIVATE_172_16,
    IETF_ASSIGNMENTS,
    TEST_NET_1,
    SIX_TO_FOUR_RELAY,
    PRIVATE_192_168,
    BENCHMARKS,
    TEST_NET_2,
    TEST_NET_3,
    RESERVED,
    BROADCAST,
    LOOPBACK_V6,
    UNSPECIFIED_V6,
    NAT64,
    IPV4_MAPPED,
    DISCARD,
    IETF_ASSIGNMENTS_V6,
    SIX_TO_FOUR,
    UNIQUE_LOCAL,
    LINK_LOCAL_V6,
];

/// The RFC 6890 networks that routers do not forward.
pub(super) static NON_FORWARDABLE: [IpNet; 15] = [
    THIS_NETWORK,
    LOOPBACK,
    LINK_LOCAL,
    IETF_ASSIGNMENTS,
    TEST_NET_1,
    TEST_NET_2,
    TEST_NET_3,
    RESERVED,
    BROADCAST,
    LOOPBACK_V6,
    UNSPECIFIED_V6,
    IPV4_MAPPED,
    DOCUMENTATION_V6,
    ORCHID,
    LINK_LOCAL_V6,
];

const fn ipv4_net([a, b, c, d]: [u8; 4], prefix_len: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), prefix_len)
}

const fn ipv6_net(bits: u128, prefix_len: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::from_bits(bits)), prefix_len)
}

const THIS_NETWORK: IpNet = ipv4_net([0, 0, 0, 0], 8);
const PRIVATE_10: IpNet = ipv4_net([10, 0, 0, 0], 8);
const SHARED_ADDRESS_SPACE: IpNet = ipv4_net([100, 64, 0, 0], 10);
const LOOPBACK: IpNet = ipv4_net([127, 0, 0, 0], 8);
const LINK_LOCAL: IpNet = ipv4_net([169, 254, 0, 0], 16);
const PRIVATE_172_16: IpNet = ipv4_net([172, 16, 0, 0], 12);
const IETF_ASSIGNMENTS: IpNet = ipv4_net([192, 0, 0, 0], 24);
const TEST_NET_1: IpNet = ipv4_net([192, 0, 2, 0], 24);
const SIX_TO_FOUR_RELAY: IpNet = ipv4_net([192, 88, 99, 0], 24);
const PRIVATE_192_168: IpNet = ipv4_net([192, 168, 0, 0], 16);
const BENCHMARKS: IpNet = ipv4_net([198, 18, 0, 0], 15);
const TEST_NET_2: IpNet = ipv4_net([198, 51, 100, 0], 24);
const TEST_NET_3: IpNet = ipv4_net([203, 0, 113, 0], 24);
const MULTICAST: IpNet = ipv4_net([224, 0, 0, 0], 4);
const RESERVED: IpNet = ipv4_net([240, 0, 0, 0], 4);
const BROADCAST: IpNet = ipv4_net([255, 255, 255, 255], 32);
const UNSPECIFIED_V6: IpNet = ipv6_net(0, 128);
const LOOPBACK_V6: IpNet = ipv6_net(1, 128);
const IPV4_MAPPED: IpNet = ipv6_net(0xffff << 32, 96);
const NAT64: IpNet = ipv6_net(0x0064_ff9b << 96, 96);
const DISCARD: IpNet = ipv6_net(0x0100 << 112, 64);
const IETF_ASSIGNMENTS_V6: IpNet = ipv6_net(0x2001 << 112, 16);
const ORCHID: IpNet = ipv6_net(0x2001_0010 << 96, 28);
const DOCUMENTATION_V6: IpNet = ipv6_net(0x2001_0db8 << 96, 32);
const SIX_TO_FOUR: IpNet = ipv6_net(0x2002 << 112, 16);
const UNIQUE_LOCAL: IpNet = ipv6_net(0xfc00 << 112, 7);
const LINK_LOCAL_V6: IpNet = ipv6_net(0xfe80 << 112, 10);
