//! `lictor compare`: the same questions to two clusters → those whose answers differ.
//!
//! An answer is a set of facts, so order, indexes and TTLs make no difference. A fact that may differ by design says why.

mod api;

mod names;

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;

use self::names::NameServer;
use self::report::ComparisonReport;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::moving::dump::Dump;
use crate::cli::moving::{
    ASKING_NEW, ASKING_OLD, check_sees_all, flags_of_old, is_same_cluster, sees_a_part,
};
use crate::cli::output::Output;
use crate::cli::table::Layout;

/// `lictor compare`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// HTTP address of an agent of the old cluster
    #[arg(long, value_name = "URL")]
    old: String,
    /// DNS address of the old cluster; by default the one that its agent tells
    #[arg(long, value_name = "ADDRESS")]
    old_dns: Option<String>,
    /// File with the token for the old cluster, if it is not that for the new one
    #[arg(long, value_name = "FILE")]
    old_token_file: Option<String>,
    /// DNS address of the new cluster; by default the one that its agent tells [env: LICTOR_DNS_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    dns_addr: Option<String>,
    /// Compares only this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Also shows what differs by design
    #[arg(long)]
    all: bool,
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: Layout,
    #[command(flatten)]
    client: ClientFlags,
}

/// One of the two clusters.
struct ComparedCluster {
    client: AgentClient,
    dns: NameServer,
    /// How its errors begin.
    doing: &'static str,
}

/// What a cluster answered, by question. One that is missing has an empty answer.
#[derive(Default)]
struct Survey {
    dump: Dump,
    answers: BTreeMap<String, Facts>,
}

/// An answer: its facts by their texts.
#[derive(Default)]
struct Facts {
    all: BTreeMap<String, Fact>,
    /// Why all of it may differ by design.
    excuse: Option<&'static str>,
}

#[derive(Clone, Default)]
struct Fact {
    /// The node that it is about, in lower case.
    node: Option<String>,
    /// Why the other cluster may lack it by design.
    excuse: Option<&'static str>,
}

pub(in crate::cli) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    // During the switch the old cluster has no leader.
    let old = ClientFlags {
        stale: true,
        ..flags_of_old(&flags.client, &flags.old, flags.old_token_file.as_ref())
    };
    let new_dns = flags.dns_addr.clone().or_else(|| std::env::var("LICTOR_DNS_ADDR").ok());
    let mut old = ComparedCluster::open(&old, flags.old_dns.as_deref(), ASKING_OLD, output)?;
    let mut new = ComparedCluster::open(&flags.client, new_dns.as_deref(), ASKING_NEW, output)?;
    check_are_two(&mut old, &mut new)?;
    let service = flags.service.as_deref().map(str::to_lowercase);
    let mut ask = |only: Option<&BTreeSet<String>>| {
        let (mut before, mut after) =
            (old.survey(service.as_deref())?, new.survey(service.as_deref())?);
        let mut questions =
            names::questions([&before.dump, &after.dump], service.as_deref(), &old.dns.domain);
        questions.retain(|question| only.is_none_or(|only| only.contains(&question.to_string())));
        old.dns.ask_all(&questions, &mut before, old.doing)?;
        new.dns.ask_all(&questions, &mut after, new.doing)?;
        Ok::<_, Fault>(ComparisonReport::new(&before, &after, &questions))
    };
    let mut report = ask(None)?;
    if let Some(name) = flags.service.as_ref().filter(|_| report.is_empty()) {
        return Err(Fault::Refused(format!("neither cluster has a service `{name}`")));
    }
    if !report.differing().is_empty() {
        std::thread::sleep(SECOND_LOOK_AFTER);
        report.confirm(ask(Some(&report.differing()))?);
    }
    match flags.format {
        Layout::Json => output.json(&report.to_json(flags.all))?,
        Layout::Pretty => output.lines(&report.lines(flags.all))?,
    }
    if report.differing().is_empty() { Ok(()) } else { Err(Fault::Silent(2)) }
}

/// Refuses to compare a cluster with itself, which would report no difference whatever the other cluster contains.
fn check_are_two(old: &mut ComparedCluster, new: &mut ComparedCluster) -> Result<(), Fault> {
    if is_same_cluster(&old.client, &new.client) {
        return Err(Fault::Advised {
            text: "both HTTP addresses lead to the same cluster; nothing was compared".to_owned(),
            hint:
                "`-old` names an agent of the old cluster, and `-http-addr` one of the new cluster"
                    .to_owned(),
        });
    }
    // Equal records alone prove nothing: a Consul that restored lictor's snapshot lists lictor's servers for a while.
    let has_same_dns = old.dns.address == new.dns.address
        || (old.healthy_servers()? != new.healthy_servers()?
            && old.dns.servers().is_some_and(|servers| Some(servers) == new.dns.servers()));
    if has_same_dns {
        return Err(Fault::Advised {
            text: format!(
                "the DNS addresses {} and {} lead to the same cluster; nothing was compared",
                old.dns.address, new.dns.address
            ),
            hint: "`-old-dns` names a DNS server of the old cluster, and `-dns-addr` one of the new cluster"
                .to_owned(),
        });
    }
    Ok(())
}

impl ComparedCluster {
    fn open(
        flags: &ClientFlags,
        dns: Option<&str>,
        doing: &'static str,
        output: &mut Output,
    ) -> Result<Self, Fault> {
        let client = AgentClient::open(flags, output)?;
        client.block_on(check_sees_all(&client, doing, &["node", "service"]))?;
        Ok(Self { dns: NameServer::find(&client, dns)?, client, doing })
    }

    /// Asks the API about one service, or about everything.
    fn survey(&self, service: Option<&str>) -> Result<Survey, Fault> {
        let mut dump = Dump::new(&self.read(Dump::PATH)?);
        dump.mark_servers(&self.read("/v1/agent/members")?);
        let mut survey = Survey::default();
        api::catalog(&dump, service, &mut survey);
        if service.is_none() {
            self.client.block_on(check_sees_all(&self.client, self.doing, &["key", "query"]))?;
            api::access_control(self, &mut survey)?;
            api::keys(self, &mut survey)?;
            api::queries(self, &mut survey)?;
        }
        if self.client.is_filtered() {
            return Err(sees_a_part(self.doing, "node, service, key and query"));
        }
        Ok(Survey { dump, ..survey })
    }

    /// The instances of the service `consul` that this cluster's DNS should return.
    fn healthy_servers(&self) -> Result<BTreeSet<String>, Fault> {
        let request = Request::get(self.doing, "/v1/health/service/consul").with("passing", None);
        let instances: Vec<serde_json::Value> = self.client.ask_json(&request)?;
        let fields = ["/Node/Node", "/Node/Address", "/Service/Port"];
        Ok(instances.iter().map(|it| format!("{:?}", fields.map(|at| it.pointer(at)))).collect())
    }

    fn read(&self, path: &str) -> Result<serde_json::Value, Fault> {
        self.client.ask_json(&Request::get(self.doing, path))
    }
}

impl Survey {
    fn answer(&mut self, question: String) -> &mut Facts {
        self.answers.entry(question).or_default()
    }
}

impl Facts {
    fn add(&mut self, text: String) -> &mut Fact {
        self.all.entry(text).or_default()
    }
}

/// What differs may only be on its way, and is asked again after this time.
const SECOND_LOOK_AFTER: Duration = Duration::from_secs(2);

const OWN_SERVERS: &str = "each cluster has servers of its own";
