//! Changes the metadata of a server without a request.

use dlog_metadata::MetadataRecord;
use dlog_security::acl::{
    Acl, AclHost, AclPrincipal, Operation, PatternType, Permission, ResourceType,
};

use super::Server;

impl Server {
    pub async fn change_metadata(&self, records: Vec<MetadataRecord>) {
        let controller = &self.broker.state().cluster.controller;
        let changed = controller.change(|_| Ok::<_, std::convert::Infallible>((records, ())));
        changed.await.unwrap();
    }
}

pub fn allow_anonymous(resource_type: ResourceType, name: &str, operation: Operation) -> Acl {
    Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.into(),
        principal: AclPrincipal::Anonymous,
        host: AclHost::Any,
        operation,
        permission: Permission::Allow,
    }
}
