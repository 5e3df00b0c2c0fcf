//! Implements `lictor compare`, which sends the same queries to two clusters and reports the
//! differing answers.
//!
//! Each answer is reduced to a set of strings, called facts, such as one per DNS record, so that
//! order, Raft indexes and TTLs are ignored. If Consul and lictor may differ on a fact by design,
//! its `exemption` field gives the reason.

mod api;

mod dns;

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;

use self::dns::ClusterDns;
use self::report::ComparisonReport;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cluster::migration::dump::CatalogDump;
use crate::cluster::migration::{
    NEW_CLUSTER_CONTEXT, OLD_CLUSTER_CONTEXT, ensure_token_can_read_all,
    incomplete_read_access_error, is_same_cluster, old_cluster_flags,
};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

/// Flags of `lictor compare`.
#[derive(Args)]
pub(crate) struct Flags {
    /// HTTP address of an agent of the old cluster
    #[arg(long, value_name = "URL")]
    old: String,
    /// DNS address of the old cluster; by default the one that its agent reports
    #[arg(long, value_name = "ADDRESS")]
    old_dns: Option<String>,
    /// File with the token for the old cluster, if it differs from the new cluster's
    #[arg(long, value_name = "FILE")]
    old_token_file: Option<String>,
    /// DNS address of the new cluster; by default the one that its agent reports [env:
    /// LICTOR_DNS_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    dns_addr: Option<String>,
    /// Compares only this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Also shows differences that exist by design
    #[arg(long)]
    all: bool,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    #[command(flatten)]
    client: ClientFlags,
}

/// The HTTP and DNS clients for one of the two clusters.
struct ComparedCluster {
    client: AgentClient,
    dns: ClusterDns,
    /// Prefix of error messages about this cluster.
    context: &'static str,
}

/// One cluster's answers to the DNS and HTTP queries of `lictor compare`, keyed by query. A missing
/// query counts as an empty answer.
#[derive(Default)]
struct ClusterAnswers {
    dump: CatalogDump,
    by_question: BTreeMap<String, AnswerFacts>,
}

/// One answer, reduced to a set of comparable strings ("facts").
#[derive(Default)]
struct AnswerFacts {
    by_text: BTreeMap<String, AnswerFact>,
    /// If Consul and lictor may legitimately differ on this whole answer, the reason, such as that
    /// it is a random subset of the instances.
    exemption: Option<&'static str>,
}

#[derive(Clone, Default)]
struct AnswerFact {
    /// Lowercase name of the node that this part of the answer, such as an SRV record, belongs to.
    node: Option<String>,
    /// If the other cluster's answer may legitimately lack this entry, the reason.
    exemption: Option<&'static str>,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    // Use stale reads, because the old cluster has no leader during the switchover.
    let old = ClientFlags {
        stale: true,
        ..old_cluster_flags(&flags.client, &flags.old, flags.old_token_file.as_ref())
    };
    let new_dns = flags.dns_addr.clone().or_else(|| std::env::var("LICTOR_DNS_ADDR").ok());
    let mut old =
        ComparedCluster::open(&old, flags.old_dns.as_deref(), OLD_CLUSTER_CONTEXT, output)?;
    let mut new =
        ComparedCluster::open(&flags.client, new_dns.as_deref(), NEW_CLUSTER_CONTEXT, output)?;
    ensure_distinct_clusters(&mut old, &mut new)?;
    let service = flags.service.as_deref().map(str::to_lowercase);
    let mut compare = |question_filter: Option<&BTreeSet<String>>| {
        let mut before = old.collect_answers(service.as_deref())?;
        let mut after = new.collect_answers(service.as_deref())?;
        let mut questions = dns::build_dns_questions(
            [&before.dump, &after.dump],
            service.as_deref(),
            &old.dns.domain,
        );
        questions.retain(|question| {
            question_filter
                .is_none_or(|question_filter| question_filter.contains(&question.to_string()))
        });
        old.dns.query_and_collect_answers(&questions, &mut before, old.context)?;
        new.dns.query_and_collect_answers(&questions, &mut after, new.context)?;
        Ok::<_, CliError>(ComparisonReport::new(&before, &after, &questions))
    };
    let mut report = compare(None)?;
    if let Some(name) = &flags.service
        && report.has_no_questions()
    {
        return Err(CliError::Message(format!("neither cluster has a service `{name}`")));
    }
    if !report.differing_questions().is_empty() {
        std::thread::sleep(RECHECK_DELAY);
        report.retain_confirmed_differences(compare(Some(&report.differing_questions()))?);
    }
    match flags.format {
        OutputFormat::Json => output.print_json(&report.to_json(flags.all))?,
        OutputFormat::Pretty => output.print_lines(&report.to_lines(flags.all))?,
    }
    if report.differing_questions().is_empty() { Ok(()) } else { Err(CliError::Silent(2)) }
}

/// Returns an error if the old and the new HTTP or DNS addresses lead to the same cluster, because
/// comparing a cluster with itself would wrongly report no differences.
fn ensure_distinct_clusters(
    old: &mut ComparedCluster,
    new: &mut ComparedCluster,
) -> Result<(), CliError> {
    if is_same_cluster(&old.client, &new.client) {
        return Err(CliError::with_hint(
            "both HTTP addresses lead to the same cluster; nothing was compared",
            "`-old` names an agent of the old cluster, and `-http-addr` one of the new cluster",
        ));
    }
    // Two different DNS addresses may still lead to one cluster. Assume so if both return the same
    // servers for the service `consul` while the two HTTP APIs list different ones. Equal DNS
    // answers alone prove nothing: a Consul cluster that has restored lictor's snapshot lists
    // lictor's servers for a while.
    let has_same_dns = old.dns.address == new.dns.address
        || (old.fetch_healthy_servers()? != new.fetch_healthy_servers()?
            && old
                .dns
                .query_consul_service_records()
                .is_some_and(|servers| Some(servers) == new.dns.query_consul_service_records()));
    if has_same_dns {
        return Err(CliError::with_hint(
            format!(
                "the DNS addresses {} and {} lead to the same cluster; nothing was compared",
                old.dns.address, new.dns.address
            ),
            "`-old-dns` names a DNS server of the old cluster, and `-dns-addr` one of the new cluster",
        ));
    }
    Ok(())
}

impl ComparedCluster {
    fn open(
        flags: &ClientFlags,
        dns: Option<&str>,
        context: &'static str,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        let client = AgentClient::new(flags, output)?;
        client.block_on(ensure_token_can_read_all(&client, context, &["node", "service"]))?;
        Ok(Self { dns: ClusterDns::discover(&client, dns)?, client, context })
    }

    /// Collects answers from the HTTP API, for one service or, with `None`, for all data.
    fn collect_answers(&self, service: Option<&str>) -> Result<ClusterAnswers, CliError> {
        let mut dump = CatalogDump::new(&self.get_json(CatalogDump::PATH)?);
        dump.mark_server_nodes(&self.get_json("/v1/agent/members")?);
        let mut answers = ClusterAnswers::default();
        api::collect_catalog_for_comparison(&dump, service, &mut answers);
        if service.is_none() {
            self.client.block_on(ensure_token_can_read_all(
                &self.client,
                self.context,
                &["key", "query"],
            ))?;
            api::collect_acls_for_comparison(self, &mut answers)?;
            api::collect_kv_for_comparison(self, &mut answers)?;
            api::collect_prepared_queries(self, &mut answers)?;
        }
        if self.client.is_filtered() {
            return Err(incomplete_read_access_error(self.context, "node, service, key and query"));
        }
        Ok(ClusterAnswers { dump, ..answers })
    }

    /// Fetches the instances of the service `consul` that this cluster's DNS should return.
    fn fetch_healthy_servers(&self) -> Result<BTreeSet<String>, CliError> {
        let request =
            ApiRequest::get(self.context, "/v1/health/service/consul").with_param("passing", None);
        let instances: Vec<serde_json::Value> = self.client.fetch_json(&request)?;
        let fields = ["/Node/Node", "/Node/Address", "/Service/Port"];
        Ok(instances.iter().map(|it| format!("{:?}", fields.map(|at| it.pointer(at)))).collect())
    }

    fn get_json(&self, path: &str) -> Result<serde_json::Value, CliError> {
        self.client.fetch_json(&ApiRequest::get(self.context, path))
    }
}

impl ClusterAnswers {
    fn get_or_insert_answer(&mut self, question: String) -> &mut AnswerFacts {
        self.by_question.entry(question).or_default()
    }
}

impl AnswerFacts {
    fn add(&mut self, text: String) -> &mut AnswerFact {
        self.by_text.entry(text).or_default()
    }
}

/// Delay before differences are rechecked, since a change may still be propagating.
const RECHECK_DELAY: Duration = Duration::from_secs(2);

const SERVERS_EXEMPTION: &str = "each cluster has servers of its own";
