//! Retains the templates of the node's and its services' addresses, so that they can be rendered again
//! after the host's addresses have changed. A reload would also apply unrelated edits of the files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lictor_base::model::address::Address;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::name::ServiceId;

use crate::config::Config;
use crate::network::template::{NetworkInterfaces, is_template, render_template};
use crate::network::{ADVERTISE_KEYS, parse_ip};
use crate::read;
use crate::syntax::value::{ConfigValue, ValueKind};

/// The templates from which addresses of a [`Config`] were rendered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressTemplates(BTreeMap<AddressField, String>);

/// The way in which the configuration determines the advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressRule<'a> {
    /// The agent chooses one of the host's private addresses.
    Automatic,
    Template(&'a str),
    Literal(IpAddr),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AddressField {
    Bind,
    BindWan,
    Advertise,
    AdvertiseWan,
    Tagged(String),
    Service(ServiceId),
    ServiceTagged(ServiceId, String),
}

impl Config {
    /// Returns the address of the sockets for other datacenters.
    #[must_use]
    pub fn wan_bind_address(&self) -> IpAddr {
        match self.bind_addr_wan {
            Some(configured) if !self.is_cluster_on_loopback => configured,
            Some(_) | None => self.lan_bind_address(),
        }
    }

    #[must_use]
    pub fn address_rule(&self) -> AddressRule<'_> {
        let (field, ip) = self.advertised_field();
        match self.address_templates.0.get(&field) {
            _ if ip.is_unspecified() => AddressRule::Automatic,
            Some(template) => AddressRule::Template(template),
            None => AddressRule::Literal(ip),
        }
    }

    /// Returns `None` if the advertised address has no template, or that has no single result.
    #[must_use]
    pub fn render_advertised_address(&self, interfaces: &NetworkInterfaces) -> Option<IpAddr> {
        self.address_templates.render(&self.advertised_field().0, interfaces)
    }

    fn advertised_field(&self) -> (AddressField, IpAddr) {
        let bind = (AddressField::Bind, self.bind_addr);
        self.advertise_addr.map_or(bind, |ip| (AddressField::Advertise, ip))
    }

    /// Renders the node's addresses again. A template without a single result keeps its last one.
    pub fn render_node_addresses(&mut self, interfaces: &NetworkInterfaces) {
        let render = |field| self.address_templates.render(&field, interfaces);
        self.bind_addr = render(AddressField::Bind).unwrap_or(self.bind_addr);
        self.bind_addr_wan = render(AddressField::BindWan).or(self.bind_addr_wan);
        self.advertise_addr = render(AddressField::Advertise).or(self.advertise_addr);
        self.advertise_addr_wan = render(AddressField::AdvertiseWan).or(self.advertise_addr_wan);
        for (tag, address) in &mut self.tagged_addresses {
            if let Some(ip) = render(AddressField::Tagged(tag.clone())) {
                *address = ip.to_string();
            }
        }
    }

    /// Renders the addresses of the services in the same way.
    pub fn render_service_addresses(&mut self, interfaces: &NetworkInterfaces) {
        let render = |field| self.address_templates.render(&field, interfaces);
        for ServiceDefinition { id, address, tagged_addresses, .. } in &mut self.services {
            if let Some(ip) = render(AddressField::Service(id.clone())) {
                *address = Some(Address::Ip(ip));
            }
            for (tag, tagged) in tagged_addresses {
                if let Some(ip) = render(AddressField::ServiceTagged(id.clone(), tag.clone())) {
                    tagged.address = ip.to_string();
                }
            }
        }
    }
}

impl AddressTemplates {
    pub(super) fn record_node(&mut self, root: &ConfigValue) {
        self.record(AddressField::Bind, read::get_str(root, "bind_addr"));
        self.record(AddressField::BindWan, read::get_str(root, "serf_wan"));
        self.record(AddressField::Advertise, read::get_str(root, "advertise_addr"));
        for (key, tag) in ADVERTISE_KEYS {
            let field = match tag {
                "wan" => AddressField::AdvertiseWan,
                tag => AddressField::Tagged(tag.to_owned()),
            };
            self.record(field, read::get_str(root, key));
        }
        for (tag, text) in read::get_string_map(root, "tagged_addresses") {
            self.record(AddressField::Tagged(tag), &text);
        }
    }

    pub(crate) fn record_service(&mut self, id: &ServiceId, service: &ConfigValue) {
        self.record(AddressField::Service(id.clone()), read::get_str(service, "address"));
        if let Some(ValueKind::Object(entries)) = service.get("tagged_addresses").map(|it| &it.kind)
        {
            for entry in entries {
                let field = AddressField::ServiceTagged(id.clone(), entry.key.clone());
                self.record(field, read::get_str(&entry.value, "address"));
            }
        }
    }

    pub(crate) fn has_service(&self, id: &ServiceId) -> bool {
        self.0.contains_key(&AddressField::Service(id.clone()))
    }

    fn record(&mut self, field: AddressField, text: &str) {
        if is_template(text) {
            self.0.insert(field, text.to_owned());
        } else {
            // A literal in `tagged_addresses` overrides a key such as `advertise_addr_ipv4`.
            self.0.remove(&field);
        }
    }

    fn render(&self, field: &AddressField, interfaces: &NetworkInterfaces) -> Option<IpAddr> {
        parse_ip(render_template(self.0.get(field)?, interfaces).ok()?.trim()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigSources, LocalAddress, load};

    #[test]
    fn only_templates_follow_the_interfaces() {
        let template =
            r#""{{ GetAllInterfaces | include `type` `ipv4` | limit 1 | attr `address` }}""#;
        let text = r#"data_dir = "/d" bind_addr = T advertise_addr_wan = "192.0.2.1"
            tagged_addresses { a = T b = "192.0.2.1" }
            services { name = "a" address = T tagged_addresses { wan { address = T } } }
            services { name = "b" address = "192.0.2.1" }"#;
        let sources = ConfigSources {
            fragments: vec![text.replace('T', template)],
            ..ConfigSources::default()
        };
        let mut config = load(&sources).unwrap().config;
        assert!(matches!(config.address_rule(), AddressRule::Template(_)));
        for interfaces in [vec![LocalAddress::new("eth0", [10, 0, 0, 2].into())], Vec::new()] {
            let interfaces = interfaces.into_iter().collect();
            config.render_node_addresses(&interfaces);
            config.render_service_addresses(&interfaces);
            let service =
                |index: usize| config.services[index].address.as_ref().unwrap().to_string();
            let tagged = &config.tagged_addresses;
            let wan = &config.services[0].tagged_addresses["wan"];
            assert_eq!(
                [&config.bind_addr.to_string(), &tagged["a"], &service(0), &wan.address],
                ["10.0.0.2"; 4]
            );
            let wan = config.advertise_addr_wan.unwrap().to_string();
            assert_eq!([&wan, &tagged["b"], &service(1)], ["192.0.2.1"; 3]);
        }
    }
}
