//! Orders about the keys of a pool, from agents with a key and without.

use lictor_base::model::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::name::{Datacenter, NodeName};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::seal::Seal;
use crate::gossip::wire::{StatePart, read, write};

#[tokio::test]
async fn an_order_about_keys_counts_only_from_who_has_one() {
    let key = GossipKey::from_bytes(&[1; 32]).unwrap();
    // While encryption is introduced, plain messages are taken too.
    let seal = Seal::new(&key, true, true);
    let address = ([127, 0, 0, 1], 8301).into();
    let sender = MemberIdentity::new(NodeName::new("n1").unwrap(), address, 1);
    let part = StatePart::of(sender, Datacenter::new("dc1").unwrap());
    let part = StatePart { key_order: Some(KeyringOperation::List), ..part };
    for (sender, expected) in [(&seal, Some(KeyringOperation::List)), (&Seal::default(), None)] {
        let mut bytes = Vec::new();
        write(&mut bytes, &part, sender).await.unwrap();
        assert_eq!(read(&mut &*bytes, &seal).await.unwrap().key_order, expected, "{sender:?}");
    }
}
