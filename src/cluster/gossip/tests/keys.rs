//! Tests keyring operations sent by agents with and without a key.

use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::name::{Datacenter, NodeName};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::keyring::Keyring;
use crate::gossip::wire::{StreamFrame, read_frame, write_frame};

#[tokio::test]
async fn keyring_operation_requires_encrypted_frame() {
    let key = GossipKey::from_bytes(&[1; 32]).unwrap();
    // Accept plaintext too, as during an encryption rollout.
    let keyring = Keyring::new(&key, true, true);
    let address = ([127, 0, 0, 1], 8301).into();
    let sender = MemberIdentity::new(NodeName::new("n1").unwrap(), address, 1);
    let frame = StreamFrame::new(sender, Datacenter::new("dc1").unwrap());
    let frame = StreamFrame { keyring_operation: Some(KeyringOperation::List), ..frame };
    for (sender, expected) in
        [(&keyring, Some(KeyringOperation::List)), (&Keyring::default(), None)]
    {
        let mut bytes = Vec::new();
        write_frame(&mut bytes, &frame, sender).await.unwrap();
        assert_eq!(
            read_frame(&mut &*bytes, &keyring).await.unwrap().keyring_operation,
            expected,
            "{sender:?}"
        );
    }
}
