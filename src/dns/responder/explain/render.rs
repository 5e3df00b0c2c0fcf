//! Renders a `DnsExplanation` as text, with one labeled paragraph for each stage.
//!
//! ```text
//! question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
//!           edns udp 1232
//! target    service `web`, in the domain consul.
//! outcome   1 of 2 instances eligible, 1 critical; revision 17
//!           critical  n2  web  192.0.2.2:80  node check `serfHealth` is critical
//!           ...
//! answer    NOERROR, authoritative
//!           web.service.consul. 0 IN A 192.0.2.1
//!           cached while service `web` stays at revision 17
//! message   63 bytes of 1232 at most; records: 1 answer, 0 authority, 0 additional
//! ```

use std::collections::BTreeMap;
use std::fmt::Write;

use lictor_base::model::report::explanation::{
    AnswerReport, DnsExplanation, ExtendedErrorReport, InstanceReport, InstanceVerdict,
    MessageReport, NameReport, QuestionReport, ZoneKind,
};

use crate::responder::explain::instances::shorten_for_display;

/// Renders an explanation as text, without a trailing newline.
#[must_use]
pub fn render_explanation(explanation: &DnsExplanation) -> String {
    let mut lines = question_lines(&explanation.question);
    for (number, name) in explanation.names.iter().enumerate() {
        if 0 < number {
            lines.push(labeled_line("cname", &name.name));
        }
        lines.push(labeled_line("target", &describe_target(name)));
        let revision = name.revision.map(|revision| format!("; revision {revision}"));
        lines.push(labeled_line(
            "outcome",
            &format!("{}{}", name.outcome, revision.unwrap_or_default()),
        ));
        lines.extend(instance_lines(&name.instances));
    }
    lines.extend(explanation.asks.iter().map(|upstream_query| {
        labeled_line("pending", &format!("recursor query for {upstream_query}"))
    }));
    lines.extend(explanation.answer.iter().flat_map(answer_lines));
    lines.extend(explanation.message.iter().flat_map(message_lines));
    lines.join("\n")
}

fn question_lines(question: &QuestionReport) -> Vec<String> {
    let QuestionReport { name, kind, class, transport, client, flags, edns } = question;
    let summary =
        if name.is_empty() { "none".to_owned() } else { format!("{name} {class} {kind}") };
    let flags = if flags.is_empty() { "none".to_owned() } else { flags.join(" ") };
    let transport = transport.as_str();
    let first = format!("{summary}, {transport} from {client}, flags {flags}");
    let second = match edns {
        None => "no edns".to_owned(),
        Some(edns) => {
            let dnssec_ok = if edns.dnssec_ok { ", do" } else { "" };
            let options: Vec<String> =
                edns.options.iter().map(|option| format!(", {option}")).collect();
            format!("edns udp {}{dnssec_ok}{}", edns.udp_size, options.concat())
        }
    };
    vec![labeled_line("question", &first), labeled_line("", &second)]
}

fn describe_target(name: &NameReport) -> String {
    let apex = &name.zone.apex;
    let location = match name.zone.kind {
        ZoneKind::Domain => format!("in the domain {apex}"),
        ZoneKind::StaticZone => format!("in the zone {apex}"),
        ZoneKind::ForwardedZone => format!("in the forwarded zone {apex}"),
        ZoneKind::Reverse => format!("in {apex}"),
        ZoneKind::Outside => "outside the served domains and zones".to_owned(),
    };
    format!("{}, {location}", name.meaning)
}

/// Lists the exclusions first. Beyond a limit, it only counts the instances that have no fault.
fn instance_lines(instances: &[InstanceReport]) -> Vec<String> {
    let mut instances: Vec<_> = instances.iter().collect();
    instances.sort_by_key(|it| Relevance::of(it.verdict));
    let mut counts = BTreeMap::<&str, usize>::new();
    instances.retain(|it| {
        Relevance::of(it.verdict) == Relevance::Fault || {
            let count = counts.entry(it.verdict.as_str()).or_default();
            *count += 1;
            *count <= LISTED_MAX
        }
    });
    let omitted = counts.into_iter().filter(|(_, count)| LISTED_MAX < *count);
    let mut lines = align_instances(&instances);
    lines.extend(omitted.map(|(verdict, count)| omission_line(count, verdict)));
    lines
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    Fault,
    OtherExclusion,
    InDns,
}

impl Relevance {
    fn of(verdict: InstanceVerdict) -> Self {
        use InstanceVerdict as V;
        match verdict {
            V::Critical | V::Warning | V::AliasBesideAddresses | V::Unspellable => Self::Fault,
            V::Hidden
            | V::OtherTag
            | V::OtherPort
            | V::OtherMeta
            | V::Mesh
            | V::Standby
            | V::Distant
            | V::OtherType
            | V::Duplicate => Self::OtherExclusion,
            V::Included | V::Eligible | V::OverLimit => Self::InDns,
        }
    }
}

fn align_instances(instances: &[&InstanceReport]) -> Vec<String> {
    let cells = |instance: &InstanceReport| {
        let InstanceReport { node, service_id, address, port, verdict, .. } = instance;
        // An IPv6 address may have been registered with brackets already.
        let location = if address.contains(':') && !address.starts_with('[') {
            format!("[{address}]:{port}")
        } else {
            format!("{address}:{port}")
        };
        [verdict.as_str().to_owned(), node.clone(), shorten_for_display(service_id), location]
    };
    let rows: Vec<_> = instances.iter().map(|i| (cells(i), &i.reason)).collect();
    let mut widths = [0; 4];
    for (cells, _) in &rows {
        for (width, cell) in widths.iter_mut().zip(cells) {
            *width = cell.chars().count().max(*width);
        }
    }
    let row = |(cells, reason): &([String; 4], &String)| {
        let mut text = String::new();
        for (cell, width) in cells.iter().zip(widths) {
            // Writing to a String cannot fail.
            let _ = write!(text, "{cell:width$}  ");
        }
        labeled_line("", &(text + reason))
    };
    rows.iter().map(row).collect()
}

fn answer_lines(answer: &AnswerReport) -> Vec<String> {
    let authoritative = if answer.is_authoritative { ", authoritative" } else { "" };
    let is_shuffled = answer.is_shuffled && 1 < answer.answers.len();
    let order = if is_shuffled { ", shuffled for each message" } else { "" };
    let max = answer.answers_max.map_or_default(|max| format!(", at most {max} sent"));
    let rcode = &answer.rcode;
    let mut lines = vec![labeled_line("answer", &format!("{rcode}{authoritative}{order}{max}"))];
    for (prefix, records) in [
        ("", &answer.answers),
        ("authority ", &answer.authorities),
        ("additional ", &answer.additionals),
    ] {
        let listed = records.iter().take(LISTED_MAX);
        lines.extend(listed.map(|record| labeled_line("", &format!("{prefix}{record}"))));
        if LISTED_MAX < records.len() {
            lines.push(omission_line(records.len(), &format!("{prefix}records")));
        }
    }
    let error = |error: &ExtendedErrorReport| {
        labeled_line("", &format!("ede {}: {}", error.code, error.text))
    };
    lines.extend(answer.errors.iter().map(error));
    lines.push(labeled_line("", &answer.cache));
    lines
}

fn message_lines(message: &MessageReport) -> Vec<String> {
    let MessageReport { bytes, bytes_max, is_truncated, answers, authorities, additionals, .. } =
        message;
    let truncated = if *is_truncated { ", truncated (tc)" } else { "" };
    let first = format!(
        "{bytes} bytes of {bytes_max} at most{truncated}; records: {answers} answer, {authorities} authority, \
         {additionals} additional"
    );
    let mut lines = vec![labeled_line("message", &first)];
    let left_out = message.left_out.iter();
    lines.extend(left_out.map(|what| labeled_line("", &format!("left out: {what}"))));
    lines
}

fn omission_line(total: usize, kind: &str) -> String {
    labeled_line("", &format!("{kind}: {} more, {total} in all", total - LISTED_MAX))
}

fn labeled_line(label: &str, text: &str) -> String {
    format!("{label:LABEL_WIDTH$}{text}").trim_end().to_owned()
}

/// Width of the label column, in characters.
const LABEL_WIDTH: usize = 10;

/// The number of lines for the records of one section, and for the instances with one verdict.
const LISTED_MAX: usize = 20;
