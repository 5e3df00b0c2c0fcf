//! Implements `lictor status SERVICE`, which lists the instances of one service.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use lictor_base::model::health::HealthSeverity;
use lictor_base::model::report::caveat::CaveatKind;
use lictor_base::model::report::severity::ServiceState;

use crate::api::catalog::HealthCheck;
use crate::discovery::status::render::fit_last_column;
use crate::discovery::status::report::{InstanceStatusReport, ServiceStatusReport};
use crate::output::color::Palette;
use crate::output::table::{render_with_state_column, row};

/// Returns a line such as `web degraded: 1 of 2 instances in DNS`.
pub(super) fn render_headline(service: &ServiceStatusReport, palette: Palette) -> String {
    let in_dns = service.instances.iter().filter(|instance| instance.in_dns).count();
    let states = || service.instances.iter().map(|it| it.explain().1);
    let state = match service.state {
        ServiceState::Maintenance => states().find(|it| *it != "passing"),
        _ => None,
    };
    let state = palette.paint(state.unwrap_or(service.state.as_str()));
    let total = service.instances.len();
    let mut counts = BTreeMap::from_iter((0 < service.holds).then_some(("held", service.holds)));
    for caveat in service.instances.iter().filter_map(|it| it.caveat.as_ref()) {
        let srv_only = (caveat.kind == CaveatKind::SrvOnly).then_some("only in SRV answers");
        if let Some(kind) = caveat.kind.unknown_health().or(srv_only) {
            *counts.entry(kind).or_default() += 1;
        }
    }
    let caveats: Vec<_> = counts.iter().map(|(kind, count)| format!(", {count} {kind}")).collect();
    format!("{} {state}: {in_dns} of {total} instances in DNS{}", service.service, caveats.concat())
}

/// Renders the table of instances. It has the column `Source` only if an instance has a source.
pub(super) fn render_instances(
    service: &ServiceStatusReport,
    width: Option<usize>,
    palette: Palette,
) -> String {
    let header = row(&["Instance", "Node", "Address", "Health", "In DNS", "Source", "Output"]);
    let mut rows = vec![header];
    rows.extend(service.instances.iter().map(instance_row));
    if service.instances.iter().all(|instance| format_source(instance).is_empty()) {
        for cells in &mut rows {
            cells.remove(SOURCE_COLUMN);
        }
    }
    fit_last_column(&mut rows, width.unwrap_or(usize::MAX));
    render_with_state_column(&rows, 3, palette)
}

fn instance_row(instance: &InstanceStatusReport) -> Vec<String> {
    let InstanceStatusReport { id, node, address, port, .. } = instance;
    let address = match port {
        0 => address.clone(),
        _ if address.parse::<Ipv6Addr>().is_ok() => format!("[{address}]:{port}"),
        _ => format!("{address}:{port}"),
    };
    let (check, state) = instance.explain();
    let excluded = format!("no: {state}");
    let status = check.map_or(HealthSeverity::Passing, |check| check.status);
    let is_node_check = check.is_some_and(|check| check.service_id.is_empty());
    let caveat =
        if status == HealthSeverity::Maintenance { None } else { instance.caveat.as_ref() };
    let in_dns = match (instance.in_dns, status) {
        (true, HealthSeverity::Critical) => "yes: fails open",
        (true, _) if instance.is_moving() => "yes: old address",
        (true, _) if instance.standby => "standby: SRV only",
        (true, _) if caveat.is_some_and(|it| it.kind == CaveatKind::SrvOnly) => {
            "host name: SRV only"
        }
        (true, _) => "yes",
        (false, _) if instance.crashed => "no: crashed",
        (false, _) if instance.vanished => "no: deregistered",
        (false, HealthSeverity::Maintenance) => &excluded,
        (false, _) if instance.has_caveat(CaveatKind::BadAddress) => "no: bad address",
        (false, _) if instance.has_caveat(CaveatKind::Starting) => "no: starting",
        (false, HealthSeverity::Warning) => "no: only_passing",
        (false, _) if is_node_check => "no: node failed",
        (false, _) => "no: check failed",
    };
    let output = check.map_or("", HealthCheck::one_line_summary);
    let output = caveat.map_or(output, |it| it.failure.as_ref().unwrap_or(&it.text));
    let health = caveat.and_then(|it| it.kind.unknown_health()).unwrap_or(state);
    row(&[id, node, &address, health, in_dns, &format_source(instance), output])
}

/// Returns a string such as `docker container web-1` or `nomad`; empty if the source is unknown.
fn format_source(instance: &InstanceStatusReport) -> String {
    match (instance.external_source.as_str(), instance.container_name.as_str()) {
        (source, "") => source.to_owned(),
        ("", name) => format!("container {name}"),
        (source, name) => format!("{source} container {name}"),
    }
}

const SOURCE_COLUMN: usize = 5;
