//! Implements the `sort` template function, which orders addresses by keys such as `default,-size`.

use std::cmp::Ordering;

use ipnet::IpNet;

use crate::network::template::eval::TemplateBudget;
use crate::network::template::filter::is_private;
use crate::network::template::interfaces::{InterfaceAddress, NetworkInterfaces};

/// Sorts interface addresses by a comma-separated list of keys, with the same result as
/// go-sockaddr.
///
/// go-sockaddr's comparisons are not a total order: by `size`, every IPv4 address equals every IPv6
/// address, and by `private`, two addresses can each sort before the other. Rust's sort may panic
/// on such an order, and the result depends on the algorithm. This function therefore reproduces
/// the insertion sort that Go uses for up to 12 elements.
pub(super) fn sort_addresses(
    by: &str,
    list: &[InterfaceAddress],
    interfaces: &NetworkInterfaces,
    budget: &mut TemplateBudget,
) -> Result<Vec<InterfaceAddress>, String> {
    let keys: Vec<SortKey> = by.split(',').map(SortKey::parse).collect::<Result<_, _>>()?;
    let default_interface = interfaces.default_interface.as_deref();
    let comes_before = |left: &InterfaceAddress, right: &InterfaceAddress| {
        let orders = keys.iter().map(|key| key.compare(left, right, default_interface));
        orders.fold(Ordering::Equal, Ordering::then) == Ordering::Less
    };
    let mut list = list.to_vec();
    // Go 1.15, which Consul 1.8.7 is built with, starts with a Shell sort pass with a gap of 6.
    if list.len() <= GO_INSERTION_MAX {
        for index in GO_GAP..list.len() {
            swap_if_out_of_order(&mut list, index - GO_GAP, index, comes_before);
        }
    }
    for end in 1..list.len() {
        for index in (1..=end).rev() {
            budget.deduct_steps(keys.len())?;
            if !swap_if_out_of_order(&mut list, index - 1, index, comes_before) {
                break;
            }
        }
    }
    Ok(list)
}

/// Swaps two items if they are out of order, and returns whether it did.
fn swap_if_out_of_order<T>(
    list: &mut [T],
    earlier: usize,
    later: usize,
    comes_before: impl Fn(&T, &T) -> bool,
) -> bool {
    let pair = list.get(later).zip(list.get(earlier));
    let is_out_of_order = pair.is_some_and(|(later, earlier)| comes_before(later, earlier));
    if is_out_of_order {
        list.swap(earlier, later);
    }
    is_out_of_order
}

#[derive(Clone, Copy, Debug)]
struct SortKey {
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

impl SortKey {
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
                    "interfaces cannot be sorted by {text:?}; valid keys are address, default, \
                     name, port, private, size and type, and a `-` prefix reverses the order"
                ));
            }
        };
        Ok(Self { field, is_reversed })
    }

    fn compare(
        self,
        left: &InterfaceAddress,
        right: &InterfaceAddress,
        default_interface: Option<&str>,
    ) -> Ordering {
        let is_same_type = left.net.addr().is_ipv4() == right.net.addr().is_ipv4();
        let order = match self.field {
            SortField::Address if is_same_type => left.net.addr().cmp(&right.net.addr()),
            SortField::Size if is_same_type => left.net.prefix_len().cmp(&right.net.prefix_len()),
            SortField::Default => {
                let is_other =
                    |address: &InterfaceAddress| Some(&*address.name) != default_interface;
                is_other(left).cmp(&is_other(right))
            }
            SortField::Name => left.name.cmp(&right.name),
            SortField::Private if is_same_type => is_private(right).cmp(&is_private(left)),
            // When an IPv4 and an IPv6 address are compared, a private left address sorts first,
            // even if the right one is private too.
            SortField::Private if is_private(left) => Ordering::Less,
            SortField::Type => {
                matches!(left.net, IpNet::V6(_)).cmp(&matches!(right.net, IpNet::V6(_)))
            }
            SortField::Address | SortField::Size | SortField::Port | SortField::Private => {
                Ordering::Equal
            }
        };
        if self.is_reversed { order.reverse() } else { order }
    }
}

/// The longest list that Go sorts with insertion sort.
const GO_INSERTION_MAX: usize = 12;

/// The gap of the Shell sort pass that Go runs before the insertion sort.
const GO_GAP: usize = 6;
