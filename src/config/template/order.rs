//! A list of interface addresses × `default,-size` → the list in that order.

use std::cmp::Ordering;

use ipnet::IpNet;

use crate::template::choose::is_private;
use crate::template::interfaces::{InterfaceAddress, Interfaces};
use crate::template::run::TemplateBudget;

/// Sorts by one key after the other.
///
/// go-sockaddr's comparisons are no order in the mathematical sense (an IPv4 and an IPv6 address are equal by
/// size, and each private one comes before the other), which the library's sort may answer with a panic; and
/// which one of several equal addresses is the first is part of the result. So this is the insertion sort that
/// Go uses for lists of a dozen.
pub(super) fn sort(
    by: &str,
    list: &[InterfaceAddress],
    interfaces: &Interfaces,
    budget: &mut TemplateBudget,
) -> Result<Vec<InterfaceAddress>, String> {
    let keys: Vec<Key> = by.split(',').map(Key::parse).collect::<Result<_, _>>()?;
    let default = interfaces.default.as_deref();
    let comes_before = |one: &InterfaceAddress, other: &InterfaceAddress| {
        let orders = keys.iter().map(|key| key.compare(one, other, default));
        orders.fold(Ordering::Equal, Ordering::then) == Ordering::Less
    };
    let mut list = list.to_vec();
    // Go 1.15, with which Consul 1.8.7 is built, first compares addresses that are six places apart.
    if list.len() <= GO_INSERTION_MAX {
        for index in GO_GAP..list.len() {
            swap_if(&mut list, index - GO_GAP, index, comes_before);
        }
    }
    for end in 1..list.len() {
        for index in (1..=end).rev() {
            budget.spend(keys.len())?;
            if !swap_if(&mut list, index - 1, index, comes_before) {
                break;
            }
        }
    }
    Ok(list)
}

/// Swaps two items if the later one comes before the earlier one.
fn swap_if<T>(
    list: &mut [T],
    earlier: usize,
    later: usize,
    comes_before: impl Fn(&T, &T) -> bool,
) -> bool {
    let pair = list.get(later).zip(list.get(earlier));
    let is_wrong = pair.is_some_and(|(later, earlier)| comes_before(later, earlier));
    if is_wrong {
        list.swap(earlier, later);
    }
    is_wrong
}

/// What to sort by.
#[derive(Clone, Copy, Debug)]
struct Key {
    field: SortField,
    is_reversed: bool,
}

#[derive(Clone, Copy, Debug)]
enum SortField {
    Address,
    Default,
    Name,
    Port,
    Private,
    Size,
    Type,
}

impl Key {
    fn parse(text: &str) -> Result<Self, String> {
        let word = text.trim().to_lowercase();
        let is_reversed = word.starts_with('-');
        let field = match word.strip_prefix(['+', '-']).unwrap_or(&word) {
            "address" => SortField::Address,
            "default" => SortField::Default,
            "name" => SortField::Name,
            "port" => SortField::Port,
            "private" => SortField::Private,
            "size" => SortField::Size,
            "type" => SortField::Type,
            _ => {
                return Err(format!(
                    "interfaces cannot be sorted by {text:?}; known are address, default, name, port, private, size \
                     and type, with `-` before it for the reverse"
                ));
            }
        };
        Ok(Self { field, is_reversed })
    }

    fn compare(
        self,
        one: &InterfaceAddress,
        other: &InterfaceAddress,
        default: Option<&str>,
    ) -> Ordering {
        let is_same_type = one.net.addr().is_ipv4() == other.net.addr().is_ipv4();
        let order = match self.field {
            SortField::Address if is_same_type => one.net.addr().cmp(&other.net.addr()),
            SortField::Size if is_same_type => one.net.prefix_len().cmp(&other.net.prefix_len()),
            SortField::Default => {
                let is_other = |address: &InterfaceAddress| Some(&*address.name) != default;
                is_other(one).cmp(&is_other(other))
            }
            SortField::Name => one.name.cmp(&other.name),
            SortField::Private if is_same_type => is_private(other).cmp(&is_private(one)),
            // Only the first counts.
            SortField::Private if is_private(one) => Ordering::Less,
            SortField::Type => {
                matches!(one.net, IpNet::V6(_)).cmp(&matches!(other.net, IpNet::V6(_)))
            }
            SortField::Address | SortField::Size | SortField::Port | SortField::Private => {
                Ordering::Equal
            }
        };
        if self.is_reversed { order.reverse() } else { order }
    }
}

/// Up to here Go sorts by insertion.
const GO_INSERTION_MAX: usize = 12;

/// How far apart Go compares before.
const GO_GAP: usize = 6;
