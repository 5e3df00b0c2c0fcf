//! Tests whether other agents reach this one at an address.
//!
//! An outgoing connection does not prove that, because it also works from behind NAT. So a witness
//! connects to the address, and relays the ID of the process that responds. A node name would not
//! distinguish this agent from a clone of its machine.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::timeout;

use crate::gossip::keyring::Keyring;
use crate::gossip::pool::{PoolOptions, is_source_allowed};
use crate::gossip::sockets::StreamDialer;
use crate::gossip::wire::{self, CallbackMessage, StreamFrame};

/// The result of a callback. Of several witnesses, the greatest result counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallbackOutcome {
    /// The witness has not responded.
    Unanswered,
    /// The witness has found no agent at the address, or another one.
    Unreached,
    Reached,
}

#[derive(Clone)]
pub(in crate::gossip) struct Callbacks {
    process_id: u64,
    allowed: Arc<[IpNet]>,
    dialer: Arc<dyn StreamDialer>,
    keyring: Keyring,
}

impl Callbacks {
    pub(in crate::gossip) fn new(options: &PoolOptions, dialer: Arc<dyn StreamDialer>) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Self {
            process_id: hasher.hash_one((options.seed, options.generation)),
            allowed: options.allowed_networks.as_slice().into(),
            dialer,
            keyring: options.keyring.clone(),
        }
    }

    /// `frame` identifies this agent.
    pub(in crate::gossip) async fn request(
        &self,
        witness: SocketAddr,
        ip: IpAddr,
        frame: StreamFrame,
    ) -> CallbackOutcome {
        let request = CallbackMessage::Request(SocketAddr::new(ip, frame.sender.address.port()));
        // The witness has to connect and to exchange a frame before it responds.
        let Some(response) = self.send(witness, frame, request, 3 * STEP_TIMEOUT).await else {
            return CallbackOutcome::Unanswered;
        };
        match response.callback {
            Some(CallbackMessage::Response(Some(id))) if id == self.process_id => {
                CallbackOutcome::Reached
            }
            _ => CallbackOutcome::Unreached,
        }
    }

    pub(in crate::gossip) async fn respond(&self, request: StreamFrame) -> StreamFrame {
        let frame = StreamFrame::new(request.sender, request.datacenter);
        let callback = match request.callback {
            Some(CallbackMessage::Identify) => {
                Some(CallbackMessage::Response(Some(self.process_id)))
            }
            Some(CallbackMessage::Request(to)) if is_source_allowed(&self.allowed, to.ip()) => {
                let response =
                    self.send(to, frame.clone(), CallbackMessage::Identify, STEP_TIMEOUT);
                response.await.and_then(|it| it.callback)
            }
            Some(CallbackMessage::Request(_) | CallbackMessage::Response(_)) | None => None,
        };
        StreamFrame { callback: callback.or(Some(CallbackMessage::Response(None))), ..frame }
    }

    /// Returns the response, unless the agent at `to` refuses the message or takes too long.
    async fn send(
        &self,
        to: SocketAddr,
        frame: StreamFrame,
        message: CallbackMessage,
        response_timeout: Duration,
    ) -> Option<StreamFrame> {
        let frame = StreamFrame { callback: Some(message), ..frame };
        let mut stream = timeout(STEP_TIMEOUT, self.dialer.dial(to)).await.ok()?.ok()?;
        let response = timeout(response_timeout, async {
            wire::write_frame(&mut stream, &frame, &self.keyring).await?;
            wire::read_frame(&mut stream, &self.keyring).await
        });
        response.await.ok()?.ok().filter(|it| it.refusal.is_none())
    }
}

/// Allows for one lost packet.
const STEP_TIMEOUT: Duration = Duration::from_millis(1_500);
