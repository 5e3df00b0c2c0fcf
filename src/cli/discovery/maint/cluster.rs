//! Starts, ends and lists the maintenance that the cluster stores.

use std::collections::BTreeMap;

use lictor_base::model::maintenance::{MaintenanceKind, MaintenanceReport};
use lictor_base::model::marker::UNKNOWN_PATH_MESSAGE;
use lictor_base::model::time::GoDuration;
use lictor_base::util::terminal::quote_for_shell;
use serde_json::Value;

use crate::api::catalog::CatalogNode;
use crate::arguments::suggest_similar_name;
use crate::client::{AgentClient, ApiRequest, endpoint};
use crate::discovery::maint::Flags;
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{render_with_header, row};

pub(super) fn enable(
    client: &AgentClient,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let explain = |error| explain_not_found(client, flags, error);
    let mut request = flags.with_target(ApiRequest::put(ENABLE_CONTEXT, PATH, Vec::new()));
    let duration = flags.duration.map(|it| GoDuration(it).to_string());
    request.query.extend(duration.clone().map(|duration| ("for", Some(duration))));
    let find_record = || fetch_own(client, flags).find(|it| it.kind == MaintenanceKind::Cluster);
    let before = duration.as_ref().and_then(|_| find_record());
    client.fetch(&request.with_param("reason", Some(flags.reason.clone()))).map_err(explain)?;
    let kept = before
        .filter(|it| it.accessor.is_some())
        .and_then(|before| find_record().filter(|it| it.until == before.until));
    let end = match (kept.map(|it| it.until), duration) {
        (Some(Some(until)), _) => format!(", and keeps its end at {until}"),
        (Some(None), _) => {
            ", and keeps running without an end, as another token requested".to_owned()
        }
        (None, duration) => duration.map_or_default(|it| format!(", for {it}")),
    };
    output
        .print_line(&format!("Maintenance is now enabled for {}{end}", describe_target(flags)))?;
    print_remaining(client, flags, |it| it.kind == MaintenanceKind::Failover, output);
    Ok(())
}

pub(super) fn disable(
    client: &AgentClient,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let request = flags.with_target(ApiRequest::delete("Error disabling maintenance", PATH));
    let request = flags.wait.apply_to(request);
    let target = describe_target(flags);
    // A server of release 0.19 would release the hold instead.
    let kinds: Vec<_> = fetch_own(client, flags).map(|it| it.kind).collect();
    let has_only_hold =
        kinds.contains(&MaintenanceKind::Failover) && !kinds.contains(&MaintenanceKind::Cluster);
    let explain = |error| explain_not_found(client, flags, error);
    if !has_only_hold && client.fetch_json(&request).map_err(explain)? {
        output.print_line(&format!("Maintenance is now disabled for {target}"))?;
    } else {
        output.print_line(&format!("The cluster stores no maintenance for {target}"))?;
    }
    print_remaining(client, flags, |_| true, output);
    Ok(())
}

/// Prints a note for each selected maintenance that applies to the target or to its instances.
pub(super) fn print_remaining(
    client: &AgentClient,
    flags: &Flags,
    is_selected: impl Fn(&MaintenanceReport) -> bool,
    output: &mut Output,
) {
    for report in fetch_related(client, flags).iter().filter(|it| is_selected(it)).take(NOTES_MAX) {
        let kind = kind_name(report.kind);
        let command = &report.command;
        let node = if report.kind == MaintenanceKind::Agent { report.node.as_ref() } else { None };
        let place = node.map_or_default(|node| format!(" on node {node:?}"));
        output.print_diagnostic(&if report.kind == MaintenanceKind::Failover {
            format!("note: a failover hold remains in effect; once the old primary may return, run `{command}`")
        } else {
            format!("note: {kind} maintenance remains in effect; to end it, run `{command}`{place}")
        });
    }
}

/// Returns the records of the target itself, as opposed to those of its node or its instances.
fn fetch_own(client: &AgentClient, flags: &Flags) -> impl Iterator<Item = MaintenanceReport> {
    fetch_related(client, flags).into_iter().filter(|it| {
        it.node.is_some() == flags.node.is_some()
            && it.service_id.is_some() == flags.service.is_some()
    })
}

/// Returns nothing after an error, which the request that makes the change reports.
fn fetch_related(client: &AgentClient, flags: &Flags) -> Vec<MaintenanceReport> {
    client
        .try_fetch_json(&flags.with_target(ApiRequest::get(LIST_CONTEXT, PATH)))
        .unwrap_or_default()
}

pub(super) fn list(client: &AgentClient, output: &mut Output) -> Result<(), CliError> {
    let reports: Vec<MaintenanceReport> =
        client.fetch_json(&ApiRequest::get(LIST_CONTEXT, PATH))?;
    if reports.is_empty() {
        output.print_diagnostic("Nothing is in maintenance.");
    } else {
        output.render_and_print_escaped(&reports, |reports| {
            let rows = reports.iter().map(|it| {
                let [node, service, id, until] =
                    [&it.node, &it.service_name, &it.service_id, &it.until]
                        .map(|it| it.as_deref().unwrap_or("-"));
                let token = it.accessor.as_ref().map_or("-", |it| it.as_str());
                row(&[
                    node,
                    service,
                    id,
                    kind_name(it.kind),
                    &it.since,
                    until,
                    &format!("{token:.8}"),
                    &it.reason,
                ])
            });
            render_with_header(
                &["Node", "Service", "Instance", "Kind", "Since", "Until", "Token", "Reason"],
                rows,
            )
        })?;
    }
    client.warn_if_acl_filtered(output);
    Ok(())
}

fn kind_name(kind: MaintenanceKind) -> &'static str {
    match kind {
        MaintenanceKind::Agent => "agent",
        MaintenanceKind::Cluster => "cluster",
        MaintenanceKind::Failover => "failover",
    }
}

fn describe_target(flags: &Flags) -> String {
    match (&flags.node, flags.service_id()) {
        (Some(node), "") => format!("node {node:?}"),
        (Some(node), id) => format!("instance {id:?} on node {node:?}"),
        (None, _) => format!("service {:?}", flags.name.as_deref().unwrap_or_default()),
    }
}

fn explain_not_found(client: &AgentClient, flags: &Flags, error: CliError) -> CliError {
    match error {
        CliError::HttpStatus { code: 404, body, .. }
            if !body.is_empty() && body != UNKNOWN_PATH_MESSAGE =>
        {
            let hint = suggest_target(client, flags).map_or_else(
                || "`lictor status -all` lists the nodes, services and instances".to_owned(),
                |similar| format!("did you mean `{similar}`?"),
            );
            CliError::with_hint(body, hint)
        }
        error => error,
    }
}

/// Returns the flag that selects the most similar registered target.
fn suggest_target(client: &AgentClient, flags: &Flags) -> Option<String> {
    let get = |path: &str| ApiRequest::get(LIST_CONTEXT, format!("/v1/catalog/{path}"));
    let Some(node) = &flags.node else {
        let services: BTreeMap<String, Value> = client.try_fetch_json(&get("services"))?;
        let name = suggest_similar_name(flags.name.as_ref()?, services.keys().map(String::as_str))?;
        return Some(format!("-name {}", quote_for_shell(&name)));
    };
    let entry: Value =
        client.try_fetch_json(&get(&format!("node/{}", endpoint::percent_encode(node))))?;
    let Some(services) = entry.get("Services").and_then(Value::as_object) else {
        let nodes: Vec<CatalogNode> = client.try_fetch_json(&get("nodes"))?;
        return Some(format!(
            "-node {}",
            quote_for_shell(&suggest_similar_name(node, nodes.iter().map(|it| it.name.as_str()))?)
        ));
    };
    let by_name = services
        .iter()
        .find(|(_, it)| it.get("Service").is_some_and(|it| it == flags.service_id()));
    let similar = || suggest_similar_name(flags.service_id(), services.keys().map(String::as_str));
    Some(format!(
        "-service {}",
        quote_for_shell(&by_name.map(|(id, _)| id.clone()).or_else(similar)?)
    ))
}

const PATH: &str = "/v1/catalog/maintenance";

const ENABLE_CONTEXT: &str = "Error enabling maintenance";

const LIST_CONTEXT: &str = "Error listing maintenance";

const NOTES_MAX: usize = 10;
