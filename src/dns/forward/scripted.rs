//! Implements a scripted recursor for tests, which serves UDP and TCP on loopback.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, NS, SOA};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::BinEncodable;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

use crate::forward::form::QueryForm;
use crate::forward::forwarder::Forwarder;
use crate::forward::probe;
use crate::forward::wire::QueryTransport;

/// An action that the scripted recursor takes in response to a query.
#[derive(Clone, Copy, Debug)]
pub(in crate::forward) enum ScriptedAction {
    /// Answers with `192.0.2.1` and a TTL of one minute.
    Answer,
    /// Responds with NXDOMAIN and an SOA whose negative TTL is one minute.
    NxDomain,
    /// Responds with this rcode, a CNAME and an SOA.
    DeadAlias(ResponseCode),
    /// Responds with this rcode, echoing the query's OPT record.
    Code(ResponseCode),
    /// Responds with this rcode and no OPT record.
    PlainCode(ResponseCode),
    Silence,
    /// Simulates an answer that arrives too late: holds it back until the forwarder sends a query
    /// from a new socket, and then sends it to the old socket.
    Late,
    /// Answers after [`SLOW_DELAY`].
    Slow,
    /// Sends the answer from a different port.
    Elsewhere,
    WrongId,
    WrongQuestion,
    /// Echoes the query without setting the response bit.
    Mirror,
    /// Answers with the name in lowercase.
    OtherCase,
    /// Sends a valid header and question, but omits the announced answer record.
    Garbage,
    /// Sends only three bytes.
    Short,
    /// Sends an empty answer with the TC bit set.
    Truncated,
    /// Responds with this rcode and no question.
    BareHeader(ResponseCode),
    /// Names a root server, without the flags AA and RA.
    Referral,
    /// Sends no records, and neither of the flags AA and RA.
    Lame,
}

pub(in crate::forward) struct ScriptedRecursor {
    pub(in crate::forward) address: SocketAddr,
    /// The received queries, in order.
    pub(in crate::forward) received: Arc<Mutex<Vec<RecordedQuery>>>,
    tasks: JoinSet<()>,
}

#[derive(Clone, Debug)]
pub(in crate::forward) struct RecordedQuery {
    pub(in crate::forward) transport: QueryTransport,
    pub(in crate::forward) port: u16,
    pub(in crate::forward) query: Message,
}

/// Determines how the scripted recursor handles loop probes.
#[derive(Clone, Default)]
pub(in crate::forward) enum ProbeBehavior {
    /// Does not respond, like a recursor whose upstream server is down.
    Silence,
    #[default]
    NxDomain,
    /// Forwards the probe back to the forwarder under test.
    LoopBack(Arc<Mutex<Option<Arc<Forwarder>>>>),
    /// Responds to probes and all other queries according to their form, instead of the script.
    ByForm(fn(QueryForm) -> &'static [ScriptedAction]),
}

/// The remaining scripted actions and the log of received queries, shared by the mock recursor's
/// UDP and TCP tasks.
struct ScriptedAnswers {
    udp: Mutex<Script>,
    tcp: Mutex<Script>,
    received: Arc<Mutex<Vec<RecordedQuery>>>,
    probe_behavior: ProbeBehavior,
}

struct Script {
    current: &'static [ScriptedAction],
    remaining: VecDeque<&'static [ScriptedAction]>,
}

impl Script {
    fn new(lists: &[&'static [ScriptedAction]]) -> Mutex<Self> {
        Mutex::new(Self { current: &[], remaining: lists.iter().copied().collect() })
    }
}

impl ScriptedRecursor {
    /// Starts a recursor that performs one list of actions per query. The last list repeats for all
    /// further queries. A retry in a simpler form gets the same actions as the query before it.
    pub(in crate::forward) async fn start(
        udp: &[&'static [ScriptedAction]],
        tcp: &[&'static [ScriptedAction]],
        probe_behavior: ProbeBehavior,
    ) -> Self {
        Self::start_on_sockets(bind_udp_and_tcp().await, udp, tcp, probe_behavior)
    }

    /// Starts a recursor at the address of one that was stopped.
    pub(in crate::forward) async fn start_at(
        address: SocketAddr,
        udp: &[&'static [ScriptedAction]],
        tcp: &[&'static [ScriptedAction]],
    ) -> Self {
        let udp_socket = UdpSocket::bind(address).await.unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        Self::start_on_sockets((udp_socket, listener), udp, tcp, ProbeBehavior::NxDomain)
    }

    /// Stops the recursor and frees its address for [`Self::start_at`].
    pub(in crate::forward) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }

    fn start_on_sockets(
        (udp_socket, listener): (UdpSocket, TcpListener),
        udp: &[&'static [ScriptedAction]],
        tcp: &[&'static [ScriptedAction]],
        probe_behavior: ProbeBehavior,
    ) -> Self {
        let address = udp_socket.local_addr().unwrap();
        let received = Arc::<Mutex<Vec<RecordedQuery>>>::default();
        let script = Arc::new(ScriptedAnswers {
            udp: Script::new(udp),
            tcp: Script::new(tcp),
            received: Arc::clone(&received),
            probe_behavior,
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_udp(udp_socket, Arc::clone(&script)));
        tasks.spawn(serve_tcp(listener, script));
        Self { address, received, tasks }
    }

    /// Returns the transport of each received query, and its form unless that is the full one.
    pub(in crate::forward) fn format_received_transports(&self) -> String {
        let names: Vec<_> = self
            .received
            .lock()
            .iter()
            .map(|received| match received.form() {
                QueryForm::Full => transport_name(received.transport).to_owned(),
                form => format!("{}/{form:?}", transport_name(received.transport)),
            })
            .collect();
        names.join(" ")
    }
}

impl RecordedQuery {
    /// The forwarder must not leave a name in lowercase by chance.
    fn form(&self) -> QueryForm {
        let has_uppercase =
            self.query.queries[0].name().iter().flatten().any(u8::is_ascii_uppercase);
        match self.query.edns {
            None => QueryForm::Plain,
            Some(_) if has_uppercase => QueryForm::Full,
            Some(_) => QueryForm::Lowercase,
        }
    }
}

fn is_liveness_probe(query: &Message) -> bool {
    !query.metadata.recursion_desired
}

fn transport_name(transport: QueryTransport) -> &'static str {
    match transport {
        QueryTransport::Udp => "udp",
        QueryTransport::Tcp => "tcp",
    }
}

/// Binds a UDP socket and a TCP listener to the same port.
async fn bind_udp_and_tcp() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

impl ScriptedAnswers {
    /// Logs a received query and returns the next list of scripted actions for it. A query that
    /// tests for forwarding loops is answered separately, and neither is logged nor uses up a list.
    fn take_actions_for_query(&self, received: RecordedQuery) -> &'static [ScriptedAction] {
        let name = received.query.queries[0].name();
        if let ProbeBehavior::ByForm(behavior) = self.probe_behavior
            && (is_liveness_probe(&received.query) || probe::nonce_from_probe_name(name).is_some())
        {
            return behavior(received.form());
        }
        if is_liveness_probe(&received.query) {
            return &[ScriptedAction::NxDomain];
        }
        if probe::nonce_from_probe_name(name).is_some() {
            if matches!(self.probe_behavior, ProbeBehavior::Silence) {
                return &[];
            }
            if let ProbeBehavior::LoopBack(forwarder) = &self.probe_behavior
                && let Some(forwarder) = forwarder.lock().as_ref()
            {
                assert!(
                    forwarder.intercept_loop_probe(name),
                    "the forwarder recognizes its own probe"
                );
                return &[ScriptedAction::Code(ResponseCode::Refused)];
            }
            return &[ScriptedAction::NxDomain];
        }
        if let ProbeBehavior::ByForm(behavior) = self.probe_behavior {
            let actions = behavior(received.form());
            self.received.lock().push(received);
            return actions;
        }
        let mut script =
            (if received.transport == QueryTransport::Udp { &self.udp } else { &self.tcp }).lock();
        if received.form() == QueryForm::Full {
            script.current = script.remaining.pop_front().unwrap_or(script.current);
        }
        self.received.lock().push(received);
        script.current
    }
}

async fn serve_udp(socket: UdpSocket, script: Arc<ScriptedAnswers>) {
    let socket = Arc::new(socket);
    let mut delayed = JoinSet::new();
    let mut late: Vec<(Vec<u8>, SocketAddr)> = Vec::new();
    let mut buffer = vec![0; 4096];
    while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
        for (bytes, waiting_client) in
            late.extract_if(.., |(_, waiting_client)| *waiting_client != client)
        {
            drop(socket.send_to(&bytes, waiting_client).await);
        }
        let query = Message::from_vec(&buffer[..length]).unwrap();
        let received = RecordedQuery {
            transport: QueryTransport::Udp,
            port: client.port(),
            query: query.clone(),
        };
        for action in script.take_actions_for_query(received) {
            match (action, build_reply(*action, &query)) {
                (ScriptedAction::Late, Some(bytes)) => late.push((bytes, client)),
                (ScriptedAction::Slow, Some(bytes)) => {
                    let socket = Arc::clone(&socket);
                    delayed.spawn(async move {
                        tokio::time::sleep(SLOW_DELAY).await;
                        drop(socket.send_to(&bytes, client).await);
                    });
                }
                (ScriptedAction::Elsewhere, Some(bytes)) => {
                    let other = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
                    other.send_to(&bytes, client).await.unwrap();
                }
                // Ignore send errors, since the client may have given up.
                (_, Some(bytes)) => drop(socket.send_to(&bytes, client).await),
                (_, None) => {}
            }
        }
    }
}

async fn serve_tcp(listener: TcpListener, script: Arc<ScriptedAnswers>) {
    while let Ok((mut stream, client)) = listener.accept().await {
        let length = stream.read_u16().await.unwrap();
        let mut buffer = vec![0; usize::from(length)];
        stream.read_exact(&mut buffer).await.unwrap();
        let query = Message::from_vec(&buffer).unwrap();
        let received = RecordedQuery {
            transport: QueryTransport::Tcp,
            port: client.port(),
            query: query.clone(),
        };
        for action in script.take_actions_for_query(received) {
            let Some(bytes) = build_reply(*action, &query) else { continue };
            stream.write_u16(u16::try_from(bytes.len()).unwrap()).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
        }
    }
}

/// Builds the reply for `action`, or returns `None` if nothing is sent.
pub(in crate::forward) fn build_reply(action: ScriptedAction, query: &Message) -> Option<Vec<u8>> {
    let name = query.queries[0].name().clone();
    let mut message = Message::new(query.metadata.id, MessageType::Response, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.recursion_available = true;
    message.add_query(query.queries[0].clone());
    message.edns = query.edns.clone();
    let address = |name: &Name| {
        Record::from_rdata(name.clone(), 60, RData::A(A(Ipv4Addr::new(192, 0, 2, 1))))
    };
    match action {
        ScriptedAction::Silence => return None,
        ScriptedAction::Short => return Some(vec![1, 2, 3]),
        ScriptedAction::Answer
        | ScriptedAction::Slow
        | ScriptedAction::Late
        | ScriptedAction::Elsewhere => {
            message.add_answer(address(&name));
        }
        ScriptedAction::NxDomain => {
            message.metadata.response_code = ResponseCode::NXDomain;
            message.add_authority(example_soa_record());
        }
        ScriptedAction::DeadAlias(code) => {
            let target = CNAME(Name::from_ascii("target.example.").unwrap());
            message.metadata.response_code = code;
            message.add_answer(Record::from_rdata(name, 60, RData::CNAME(target)));
            message.add_authority(example_soa_record());
        }
        ScriptedAction::Code(code) => message.metadata.response_code = code,
        ScriptedAction::PlainCode(code) => {
            message.metadata.response_code = code;
            message.edns = None;
        }
        ScriptedAction::WrongId => {
            message.metadata.id ^= 1;
            message.add_answer(address(&name));
        }
        ScriptedAction::WrongQuestion => {
            let other = Name::from_ascii("other.example.").unwrap();
            message.queries = vec![Query::query(other.clone(), query.queries[0].query_type())];
            message.add_answer(address(&other));
        }
        ScriptedAction::Mirror => message.metadata.message_type = MessageType::Query,
        ScriptedAction::OtherCase => {
            message.queries[0].set_name(name.to_lowercase());
            message.add_answer(address(&name.to_lowercase()));
        }
        ScriptedAction::Garbage => {
            message.add_answer(address(&name));
            let mut bytes = message.to_bytes().unwrap();
            bytes.truncate(bytes.len() - 16);
            return Some(bytes);
        }
        ScriptedAction::Truncated => message.metadata.truncation = true,
        ScriptedAction::BareHeader(code) => {
            message.metadata.response_code = code;
            message.queries.clear();
            message.edns = None;
        }
        ScriptedAction::Referral => {
            message.metadata.recursion_available = false;
            message.add_authority(Record::from_rdata(Name::root(), 60, RData::NS(NS(name))));
        }
        ScriptedAction::Lame => message.metadata.recursion_available = false,
    }
    Some(message.to_bytes().unwrap())
}

/// Returns the SOA of `example.`, with a negative TTL of one minute.
pub(in crate::forward) fn example_soa_record() -> Record {
    let name = |text| Name::from_ascii(text).unwrap();
    let soa = SOA::new(name("ns.example."), name("root.example."), 1, 3600, 600, 86_400, 60);
    Record::from_rdata(name("example."), 300, RData::SOA(soa))
}

pub(in crate::forward) const SLOW_DELAY: std::time::Duration =
    std::time::Duration::from_millis(1_200);
