//! Receives and sends datagrams on the load generator's connected sockets: in batches on Linux, and
//! one at a time elsewhere.

#[cfg(target_os = "linux")]
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::RawFd;

use nix::sys::socket::{self, MsgFlags};

pub(crate) struct BatchIo {
    answers: Vec<Vec<u8>>,
    #[cfg(target_os = "linux")]
    headers: socket::MultiHeaders<socket::SockaddrIn>,
}

impl BatchIo {
    pub(crate) fn new() -> Self {
        Self {
            answers: vec![vec![0; ANSWER_BYTES_MAX]; BATCH_SIZE],
            #[cfg(target_os = "linux")]
            headers: socket::MultiHeaders::preallocate(BATCH_SIZE, None),
        }
    }
}

#[cfg(target_os = "linux")]
impl BatchIo {
    /// Passes the available datagrams to `handle`, without blocking.
    pub(crate) fn receive(&mut self, fd: RawFd, mut handle: impl FnMut(&[u8])) -> nix::Result<()> {
        let mut slices: Vec<_> = self.answers.iter_mut().map(|a| [IoSliceMut::new(a)]).collect();
        let flags = MsgFlags::MSG_DONTWAIT;
        for message in socket::recvmmsg(fd, &mut self.headers, slices.iter_mut(), flags, None)? {
            handle(message.iovs().next().unwrap_or(&[]));
        }
        Ok(())
    }

    /// Sends a prefix of `queries`, and returns its length.
    pub(crate) fn send(&mut self, fd: RawFd, queries: &[Vec<u8>]) -> nix::Result<usize> {
        let slices: Vec<_> = queries.iter().map(|query| [IoSlice::new(query)]).collect();
        let addresses = [None; BATCH_SIZE];
        let addresses = addresses.get(..queries.len()).unwrap_or(&[]);
        let control: [socket::ControlMessage<'_>; 0] = [];
        let flags = MsgFlags::empty();
        socket::sendmmsg(fd, &mut self.headers, slices.iter(), addresses, control, flags)
            .map(Iterator::count)
    }
}

#[cfg(not(target_os = "linux"))]
impl BatchIo {
    pub(crate) fn receive(&mut self, fd: RawFd, mut handle: impl FnMut(&[u8])) -> nix::Result<()> {
        let Some(buffer) = self.answers.first_mut() else { return Ok(()) };
        let length = socket::recv(fd, buffer, MsgFlags::MSG_DONTWAIT)?;
        handle(buffer.get(..length).unwrap_or(&[]));
        Ok(())
    }

    #[expect(clippy::unused_self, reason = "the signature is the same as on Linux")]
    pub(crate) fn send(&mut self, fd: RawFd, queries: &[Vec<u8>]) -> nix::Result<usize> {
        let Some(query) = queries.first() else { return Ok(0) };
        socket::send(fd, query, MsgFlags::empty()).map(|_| 1)
    }
}

/// Datagrams per system call.
pub(crate) const BATCH_SIZE: usize = 64;

const ANSWER_BYTES_MAX: usize = 4_096;
