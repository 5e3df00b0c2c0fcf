//! Implements a proxy that records the writes of a command instead of executing them.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::harness::http_exchange;

/// Forwards reads and sessions to an agent, and fails every other request. The agent's data thus
/// stays the same for all commands.
pub(super) struct WriteRecorder {
    pub(super) address: SocketAddr,
    writes: Arc<Mutex<Vec<String>>>,
}

impl WriteRecorder {
    /// Forwarded requests get the management token `token`.
    pub(super) fn start(agent: SocketAddr, token: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let recorder = Self { address: listener.local_addr().unwrap(), writes: Arc::default() };
        let writes = Arc::clone(&recorder.writes);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A command may exit without reading its response.
                let _ = serve(stream, agent, token, &writes);
            }
        });
        recorder
    }

    /// Returns the method, the path and the parameters' names of each write since the last call.
    pub(super) fn take_writes(&self) -> Vec<String> {
        std::mem::take(&mut self.writes.lock().unwrap())
    }
}

fn serve(
    stream: TcpStream,
    agent: SocketAddr,
    token: &str,
    writes: &Mutex<Vec<String>>,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head: Vec<String> =
        (&mut stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let mut words = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ');
    let method = words.next().unwrap();
    let target = words.next().unwrap();
    let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body)?;

    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let is_forwarded =
        method == "GET" || path.starts_with("/v1/session/") || path == "/v1/internal/acl/authorize";
    let (status, index, body) = if is_forwarded {
        let target = format!("{path}?{query}&token={token}");
        let (status, head, body) = http_exchange(agent, method, &target, &body);
        let index = head.lines().find(|it| it.to_lowercase().starts_with("x-consul-index"));
        (status, index.map_or_default(|line| format!("{line}\r\n")), body)
    } else {
        let names: Vec<_> = query.split('&').filter_map(|it| it.split('=').next()).collect();
        writes.lock().unwrap().push(format!("{method} {path}?{}", names.join("&")));
        (418, String::new(), Vec::new())
    };
    let length = body.len();
    let stream = stream.get_mut();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\n{index}Connection: close\r\nContent-Length: {length}\r\n\r\n"
    )?;
    stream.write_all(&body)
}
