//! Provides a fake recursor that serves scripted responses on loopback, over UDP and TCP. Responses
//! are encoded with hickory.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use lictor_dns::responder::DnsTransport;
use lictor_dns::responder::upstream::UpstreamQuery;

use super::file::ScriptedAnswer;

/// A fake recursor, which is stopped on drop.
pub(super) struct FakeRecursor {
    pub(super) address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

pub(super) struct ReceivedQuery {
    pub(super) query: Message,
    pub(super) transport: DnsTransport,
}

impl FakeRecursor {
    /// Starts a recursor that answers from `scripts`.
    pub(super) fn scripted(scripts: Vec<ScriptedAnswer>) -> Self {
        Self::start(move |received| scripted_reply(&scripts, &received.query))
    }

    /// Starts a recursor that replies with the result of `handler`, or not at all if that is
    /// `None`.
    ///
    /// Loop probes get NXDOMAIN, as they would from a real recursor.
    pub(super) fn start(
        handler: impl Fn(&ReceivedQuery) -> Option<Message> + Send + Sync + 'static,
    ) -> Self {
        Self::start_raw(move |received| Some(encode_reply(&handler(received)?, received)))
    }

    /// Starts a recursor whose `handler` returns each reply as raw bytes.
    pub(super) fn start_raw(
        handler: impl Fn(&ReceivedQuery) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        let (socket, listener) = bind_udp_and_tcp();
        let address = socket.local_addr().unwrap();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let handler = Arc::new(move |received: &ReceivedQuery| {
            if is_probe(&received.query) {
                return Some(encode_reply(
                    &empty_reply(&received.query, ResponseCode::NXDomain),
                    received,
                ));
            }
            handler(received)
        });
        let stop_flag = Arc::clone(&is_stopped);
        let tcp_handler = Arc::clone(&handler);
        let udp = std::thread::spawn(move || serve_udp(&socket, &stop_flag, &*handler));
        let stop_flag = Arc::clone(&is_stopped);
        let tcp = std::thread::spawn(move || serve_tcp(&listener, &stop_flag, &*tcp_handler));
        Self { address, is_stopped, threads: vec![udp, tcp] }
    }
}

impl Drop for FakeRecursor {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wake the UDP and TCP threads, which are blocked on their sockets.
        let waker = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        waker.send_to(&[], self.address).unwrap();
        drop(TcpStream::connect(self.address));
        for thread in self.threads.drain(..) {
            // Ignore the result: a thread that panicked has already printed its message.
            let _ = thread.join();
        }
    }
}

/// Binds a UDP socket and a TCP listener to the same free port.
fn bind_udp_and_tcp() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
            return (udp, tcp);
        }
    }
}

fn serve_udp(
    socket: &UdpSocket,
    is_stopped: &AtomicBool,
    handler: &dyn Fn(&ReceivedQuery) -> Option<Vec<u8>>,
) {
    let mut buffer = vec![0; 65_535];
    while let Ok((length, client)) = socket.recv_from(&mut buffer) {
        if is_stopped.load(Ordering::SeqCst) {
            return;
        }
        let query = Message::from_vec(&buffer[..length]).expect("the agent sends queries");
        let received = ReceivedQuery { query, transport: DnsTransport::Udp };
        if let Some(reply) = handler(&received) {
            // Ignore send errors: the client may have timed out.
            let _ = socket.send_to(&reply, client);
        }
    }
}

fn serve_tcp(
    listener: &TcpListener,
    is_stopped: &AtomicBool,
    handler: &dyn Fn(&ReceivedQuery) -> Option<Vec<u8>>,
) {
    while let Ok((mut stream, _)) = listener.accept() {
        if is_stopped.load(Ordering::SeqCst) {
            return;
        }
        let mut length = [0; 2];
        stream.read_exact(&mut length).expect("a length");
        let mut buffer = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut buffer).expect("a message");
        let query = Message::from_vec(&buffer).expect("the agent sends queries");
        let received = ReceivedQuery { query, transport: DnsTransport::Tcp };
        if let Some(reply) = handler(&received) {
            let length = u16::try_from(reply.len()).expect("a message");
            let _ = stream.write_all(&[&length.to_be_bytes()[..], &reply].concat());
        }
    }
}

/// Recognizes the probes for liveness, which clear RD, and those for loops.
fn is_probe(query: &Message) -> bool {
    let name = query.queries[0].name();
    !query.metadata.recursion_desired || name.to_lowercase().to_ascii().contains(LOOP_PROBE_LABEL)
}

/// Builds the scripted reply to `query`. Returns `None` if the script is `silent`.
fn scripted_reply(scripts: &[ScriptedAnswer], query: &Message) -> Option<Message> {
    let question = &query.queries[0];
    let upstream_query = UpstreamQuery {
        name: question.name().clone(),
        qtype: question.query_type(),
        dnssec_ok: query.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok),
        checking_disabled: query.metadata.checking_disabled,
    };
    let Some(script) = ScriptedAnswer::find(scripts, &upstream_query) else {
        return Some(empty_reply(query, ResponseCode::ServFail));
    };
    let mut message = empty_reply(query, script.rcode?);
    let [answers, authorities, additionals] = script.sections.clone();
    message.insert_answers(answers);
    message.insert_authorities(authorities);
    message.insert_additionals(additionals);
    Some(message)
}

/// Builds a reply without records that echoes the question in its original case.
pub(super) fn empty_reply(query: &Message, rcode: ResponseCode) -> Message {
    let mut message = Message::new(query.metadata.id, MessageType::Response, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.recursion_available = true;
    message.metadata.response_code = rcode;
    message.add_query(query.queries[0].clone());
    message.edns.clone_from(&query.edns);
    message
}

/// Encodes a reply, truncating it if it exceeds the client's UDP payload size.
fn encode_reply(message: &Message, received: &ReceivedQuery) -> Vec<u8> {
    let bytes = message.to_vec().unwrap();
    let size_max = usize::from(received.query.max_payload());
    if received.transport == DnsTransport::Tcp || bytes.len() <= size_max {
        return bytes;
    }
    let mut truncated = empty_reply(&received.query, message.metadata.response_code);
    truncated.metadata.truncation = true;
    truncated.to_vec().unwrap()
}

const LOOP_PROBE_LABEL: &str = ".lictor-loop-probe.";
