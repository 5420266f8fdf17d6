//! DescribeUserScramCredentials and AlterUserScramCredentials (keys 50 and 51, KIP-554): the passwords of users.
//!
//! Clients send salted passwords. *Only the keys that are derived from them leave this node.*

use dlog_broker_client_apis::message_parts::{named_once, outcome, text};
use dlog_broker_cluster::{CredentialChange, SecurityChange};
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::topics::TopicError;
use dlog_metadata::MetadataImage;
use dlog_security::acl::{Operation, Resource};
use dlog_security::scram::{Credential, Iterations, ScramMechanism};
use dlog_security::{Secret, UserName, Users};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use kafka_protocol::protocol::StrBytes;

/// Answers DescribeUserScramCredentials. Without names, it lists all users.
pub async fn describe(
    ctx: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let allowed = ctx.rights().check(Operation::Describe, Resource::CLUSTER);
    let is_allowed = allowed.is_ok();
    let (code, message) = outcome(allowed);
    let response = DescribeUserScramCredentialsResponse::default()
        .with_error_code(code)
        .with_error_message(message);
    if !is_allowed {
        return response;
    }
    let image = ctx.state.image();
    let users = &image.security().users;
    let asked = request.users.unwrap_or_default();
    let results = if asked.is_empty() {
        let mut names: Vec<_> = users.iter().map(|(user, _)| user.as_str()).collect();
        names.dedup();
        names
            .into_iter()
            .map(|name| described(users, &text(name)))
            .collect()
    } else {
        let asked = named_once(&asked, |user| user.name.clone());
        let answers = asked.map(|(user, is_repeated)| match is_repeated {
            false => described(users, &user.name),
            true => failed(
                &user.name,
                ResponseError::DuplicateResource,
                "the request contains this user more than once",
            ),
        });
        answers.collect()
    };
    response.with_results(results)
}

fn described(users: &Users, name: &StrBytes) -> DescribeUserScramCredentialsResult {
    let user = UserName::new(name).ok();
    let infos: Vec<_> = ScramMechanism::ALL
        .into_iter()
        .filter_map(|mechanism| {
            let found = users.get(user.as_ref()?, mechanism)?;
            let iterations = i32::try_from(found.credential.iterations.get()).ok()?;
            let info = CredentialInfo::default().with_mechanism(mechanism.code());
            Some(info.with_iterations(iterations))
        })
        .collect();
    if infos.is_empty() {
        let reason = "this user has no password for SCRAM";
        return failed(name, ResponseError::ResourceNotFound, reason);
    }
    DescribeUserScramCredentialsResult::default()
        .with_user(name.clone())
        .with_error_message(None)
        .with_credential_infos(infos)
}

fn failed(
    name: &StrBytes,
    code: ResponseError,
    reason: &str,
) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult::default()
        .with_user(name.clone())
        .with_error_code(code.code())
        .with_error_message(Some(text(reason)))
}

/// A requested change of a user.
enum Asked {
    Remove(ScramCredentialDeletion),
    Set(ScramCredentialUpsertion),
}

/// Answers AlterUserScramCredentials. All valid changes are made together.
pub async fn alter(
    ctx: &Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let removed = request.deletions.into_iter().map(Asked::Remove);
    let set = request.upsertions.into_iter().map(Asked::Set);
    let asked: Vec<_> = removed.chain(set).collect();
    let newest = ctx.begin_change().await;
    let mut changes = Vec::new();
    let mut answers = Vec::with_capacity(asked.len());
    for (one, is_repeated) in named_once(&asked, |one| one.name().clone()) {
        let planned = match &newest {
            Ok(image) => one
                .plan(ctx, image, is_repeated)
                .and_then(|change| add_change(ctx, image, &mut changes, change)),
            Err(error) => Err(error.clone()),
        };
        answers.push((one.name(), planned));
    }
    let change = SecurityChange::credentials(changes, &ctx.state.random);
    let changed = ctx.change_security(change).await;
    let results = answers.into_iter().map(|(user, planned)| {
        let (code, message) = outcome(planned.and_then(|()| changed.clone()));
        AlterUserScramCredentialsResult::default()
            .with_user(user.clone())
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

impl Asked {
    fn name(&self) -> &StrBytes {
        match self {
            Self::Remove(deletion) => &deletion.name,
            Self::Set(upsertion) => &upsertion.name,
        }
    }

    fn mechanism(&self) -> i8 {
        match self {
            Self::Remove(deletion) => deletion.mechanism,
            Self::Set(upsertion) => upsertion.mechanism,
        }
    }

    /// The change, or the reason why it is refused.
    fn plan(
        &self,
        ctx: &Context,
        image: &MetadataImage,
        is_repeated: bool,
    ) -> Result<CredentialChange, TopicError> {
        if is_repeated {
            return Err(TopicError::new(
                ResponseError::DuplicateResource,
                "a request may change a user once, even for two mechanisms: send two requests",
            ));
        }
        let user = UserName::new(self.name()).map_err(unacceptable)?;
        let mechanism = ScramMechanism::from_code(self.mechanism()).ok_or_else(|| {
            let known = ScramMechanism::ALL.map(ScramMechanism::name).join(" and ");
            let message = format!("the mechanism is unknown; there are {known}");
            TopicError::new(ResponseError::UnsupportedSaslMechanism, message)
        })?;
        check_may_change(&ctx.rights(), &user)?;
        match self {
            Self::Remove(_) => match image.security().users.get(&user, mechanism) {
                Some(found) => Ok(CredentialChange::Remove {
                    user,
                    mechanism,
                    number: found.number,
                }),
                None => Err(TopicError::new(
                    ResponseError::ResourceNotFound,
                    format!("this user has no password for {}", mechanism.name()),
                )),
            },
            Self::Set(upsertion) => {
                let credential = credential(mechanism, upsertion).map_err(unacceptable)?;
                Ok(CredentialChange::set(user, credential, &ctx.state.random))
            }
        }
    }
}

/// Adds a change to those of a request, unless they would then remove the last super user. The controller checks that again, but
/// refuses the whole request.
fn add_change(
    ctx: &Context,
    image: &MetadataImage,
    changes: &mut Vec<CredentialChange>,
    change: CredentialChange,
) -> Result<(), TopicError> {
    let settings = ctx.state.settings();
    let (supers, users) = (&settings.access.super_users, &image.security().users);
    let removes_super_user = match &change {
        CredentialChange::Remove { user, .. } => supers.iter().any(|one| one == user),
        CredentialChange::Set { .. } => false,
    };
    changes.push(change);
    if removes_super_user
        && let Err(error) = CredentialChange::check_super_user_stays(changes, supers, users)
    {
        changes.pop();
        return Err(error);
    }
    Ok(())
}

fn credential(
    mechanism: ScramMechanism,
    upsertion: &ScramCredentialUpsertion,
) -> Result<Credential, dlog_security::scram::CredentialError> {
    // No number below zero is allowed, as zero itself.
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    let salted_password = Secret::new(upsertion.salted_password.to_vec());
    let iterations = Iterations::try_from(iterations)?;
    let salt = upsertion.salt.to_vec();
    Credential::from_salted_password(mechanism, &salted_password, iterations, salt)
}

fn unacceptable(error: impl std::error::Error) -> TopicError {
    TopicError::new(ResponseError::UnacceptableCredential, error.to_string())
}

fn check_may_change(rights: &Rights<'_>, user: &UserName) -> Result<(), TopicError> {
    if rights.may_change_user(user) {
        return Ok(());
    }
    Err(TopicError::new(
        ResponseError::ClusterAuthorizationFailed,
        format!(
            "`{user}` is in super.users, and only a super user can change a super user's password; the server creates the first super \
             user from dlog.admin.file"
        ),
    ))
}
