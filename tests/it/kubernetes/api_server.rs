//! A scripted Kubernetes API server. Its lists have one object per page.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};

pub(super) struct ApiServer {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<ApiState>>,
}

#[derive(Default)]
pub(super) struct ApiState {
    /// All events so far. The number of events is the resource version.
    pub(super) events: Vec<Value>,
    /// A part of a request's head, and the status and body that such requests receive.
    pub(super) fault: Option<(&'static str, u16, String)>,
    /// The kind and connection of each watch. Dropping one causes a connection error.
    pub(super) watches: Vec<(&'static str, TcpStream)>,
    pub(super) list_count: usize,
}

impl ApiServer {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                state.lock().unwrap().respond(&head, stream);
            }
        });
        server
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ApiState> {
        self.state.lock().unwrap()
    }

    pub(super) fn send(&self, change: &str, mut object: Value) {
        let mut state = self.state();
        object["metadata"]["resourceVersion"] = (state.events.len() + 1).to_string().into();
        let event = json!({"type": change, "object": object});
        for (_, stream) in state.watches.iter().filter(|(kind, _)| object["kind"] == *kind) {
            write_chunk(stream, &format!("{event}\n"));
        }
        state.events.push(event);
    }

    /// Completes the response of every watch, after `last_line`.
    pub(super) fn end_watches(&self, last_line: &str) {
        for (_, stream) in self.state().watches.drain(..) {
            write_chunk(&stream, last_line);
            write_chunk(&stream, "");
        }
    }
}

impl ApiState {
    fn respond(&mut self, head: &str, mut stream: TcpStream) {
        let fault = self.fault.as_ref().filter(|(part, ..)| head.contains(part));
        let status = fault.map_or(200, |(_, status, _)| *status);
        _ = write!(
            stream,
            "HTTP/1.1 {status} -\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n"
        );
        let is_requested = |kind: &&str| head.contains(&format!("/{}s?", kind.to_lowercase()));
        let kind = ["Service", "EndpointSlice"].into_iter().find(is_requested).unwrap_or("Node");
        let number = |key| head.split(['&', ' ']).find_map(|it| it.strip_prefix(key)?.parse().ok());
        let since = number("resourceVersion=");
        let events =
            self.events.iter().skip(since.unwrap_or(0)).filter(|it| it["object"]["kind"] == kind);
        if let Some((.., body)) = fault {
            write_chunk(&stream, body);
        } else if since.is_some() {
            events.for_each(|event| write_chunk(&stream, &format!("{event}\n")));
            return self.watches.push((kind, stream));
        } else {
            let latest: BTreeMap<_, _> =
                events.map(|it| (it["object"]["metadata"]["name"].as_str(), it)).collect();
            let page = number("continue=").unwrap_or(0);
            let mut rest = latest.values().filter(|it| it["type"] != "DELETED").skip(page);
            let items = rest.next().map(|it| [&it["object"]]);
            let next = rest.next().map_or_default(|_| (page + 1).to_string());
            let metadata =
                json!({"resourceVersion": self.events.len().to_string(), "continue": next});
            write_chunk(&stream, &json!({"metadata": metadata, "items": items}).to_string());
            self.list_count += usize::from(number("limit=") != Some(1));
        }
        write_chunk(&stream, "");
    }
}

fn write_chunk(mut stream: &TcpStream, text: &str) {
    _ = write!(stream, "{:x}\r\n{text}\r\n", text.len());
}
