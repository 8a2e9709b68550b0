//! ACLs: listed, created and deleted.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::cluster::Client;
use super::error::ClientError;
use crate::format::acl::{ANY, Acl, AclFilter, UnknownCode};
use crate::wire::StrBytes;

impl Client {
    /// The ACLs that a filter matches.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the broker's reason, or the failure to reach the broker.
    #[doc(hidden)]
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let filter = on_wire(filter);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource_type_filter)
            .with_resource_name_filter(filter.resource_name_filter)
            .with_pattern_type_filter(filter.pattern_type_filter)
            .with_principal_filter(filter.principal_filter)
            .with_host_filter(filter.host_filter)
            .with_operation(filter.operation)
            .with_permission_type(filter.permission_type);
        let response = self.any_connection().await?.ask(&request).await?;
        check(response.error_code, response.error_message, "list ACLs")?;
        let mut acls = Vec::new();
        for resource in &response.resources {
            for entry in &resource.acls {
                let texts: [&str; 3] = [&resource.resource_name, &entry.principal, &entry.host];
                let codes = [
                    resource.resource_type,
                    resource.pattern_type,
                    entry.operation,
                    entry.permission_type,
                ];
                acls.push(acl(texts, codes).map_err(unknown)?);
            }
        }
        Ok(acls)
    }

    /// Creates ACLs, in one request.
    ///
    /// # Errors
    /// As [`Client::acls`].
    #[doc(hidden)]
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), ClientError> {
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.resource_type.code())
                .with_resource_name(acl.name.clone().into())
                .with_resource_pattern_type(acl.pattern.code())
                .with_principal(acl.principal.clone().into())
                .with_host(acl.host.clone().into())
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let response = self.any_connection().await?.ask(&request).await?;
        for result in response.results {
            check(result.error_code, result.error_message, "add ACLs")?;
        }
        Ok(())
    }

    /// Deletes the ACLs that the filters match, in one request, and returns them.
    ///
    /// # Errors
    /// As [`Client::acls`].
    #[doc(hidden)]
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Acl>, ClientError> {
        let request =
            DeleteAclsRequest::default().with_filters(filters.iter().map(on_wire).collect());
        let mut deleted = Vec::new();
        for result in self.any_connection().await?.ask(&request).await?.filter_results {
            check(result.error_code, result.error_message, "remove ACLs")?;
            for entry in result.matching_acls {
                check(entry.error_code, entry.error_message, "remove ACLs")?;
                let codes = [
                    entry.resource_type,
                    entry.pattern_type,
                    entry.operation,
                    entry.permission_type,
                ];
                deleted.push(
                    acl([&entry.resource_name, &entry.principal, &entry.host], codes)
                        .map_err(unknown)?,
                );
            }
        }
        Ok(deleted)
    }
}

fn check(code: i16, message: Option<StrBytes>, what: &str) -> Result<(), ClientError> {
    ClientError::check_message(code, message.as_deref(), || what.to_owned())
}

fn on_wire(filter: &AclFilter) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(
            filter.resource_type.map_or(ANY, |resource_type| resource_type.code()),
        )
        .with_resource_name_filter(filter.name.clone().map(Into::into))
        .with_pattern_type_filter(filter.pattern.code())
        .with_principal_filter(filter.principal.clone().map(Into::into))
        .with_host_filter(filter.host.clone().map(Into::into))
        .with_operation(filter.operation.map_or(ANY, |operation| operation.code()))
        .with_permission_type(filter.permission.map_or(ANY, |permission| permission.code()))
}

fn acl(
    [name, principal, host]: [&str; 3],
    [resource_type, pattern, operation, permission]: [i8; 4],
) -> Result<Acl, UnknownCode> {
    Ok(Acl {
        resource_type: resource_type.try_into()?,
        name: name.to_owned(),
        pattern: pattern.try_into()?,
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: operation.try_into()?,
        permission: permission.try_into()?,
    })
}

fn unknown(code: UnknownCode) -> ClientError {
    ClientError::Argument(format!("the broker has an ACL that Kafka 4.3 doesn't know: {code}"))
}
