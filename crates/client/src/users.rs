//! Administration of users with passwords.

use bytes::Bytes;
use dlog_env::Random;
use dlog_security::scram::{Iterations, ScramMechanism, new_salt, salted_password};
use dlog_security::{Secret, UserName};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName as AskedUser;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};

use crate::cluster::Client;
use crate::connection::text;
use crate::error::{ClientError, Result};

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserInfo {
    /// The name.
    pub name: String,
    /// The mechanisms that the user can log in with.
    pub mechanisms: Vec<ScramMechanism>,
}

impl Client {
    /// All users with a password, sorted by name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn users(&self) -> Result<Vec<UserInfo>> {
        self.described_users(None).await
    }

    /// One user with a password.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist.
    pub async fn user(&self, user: &UserName) -> Result<UserInfo> {
        let found = self.described_users(Some(user)).await?.pop();
        found.ok_or_else(|| ClientError::Incomplete {
            what: format!("user {user}"),
        })
    }

    async fn described_users(&self, only: Option<&UserName>) -> Result<Vec<UserInfo>> {
        let only = only.map(|user| vec![AskedUser::default().with_name(text(user.as_str()))]);
        // An empty list stands for all users. Kafka 4.4 sends no answer when it refuses a request with null.
        let users = Some(only.unwrap_or_default());
        let request = DescribeUserScramCredentialsRequest::default().with_users(users);
        let answer = self.call_controller(&request, 0).await?;
        let message = answer.error_message.as_deref();
        ClientError::check(answer.error_code, || "list users".to_owned(), message)?;
        let mut users = Vec::new();
        for found in answer.results {
            let what = || format!("user {}", found.user);
            ClientError::check(found.error_code, what, found.error_message.as_deref())?;
            let codes = found.credential_infos.iter().map(|info| info.mechanism);
            let mut mechanisms: Vec<_> = codes.filter_map(ScramMechanism::from_code).collect();
            mechanisms.sort_unstable();
            users.push(UserInfo {
                name: found.user.to_string(),
                mechanisms,
            });
        }
        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

    /// Sets the password of a new or an existing user, for all mechanisms. The password does not leave this process.
    ///
    /// # Errors
    /// [`ClientError::Usage`] for a password that is empty or too long, and [`ClientError::Refused`].
    pub async fn set_password(
        &self,
        user: &UserName,
        password: &Secret,
        random: &Random,
    ) -> Result<()> {
        for mechanism in ScramMechanism::ALL {
            let salt = new_salt(random.bytes());
            let salted = salted_password(mechanism, password, &salt, Iterations::MIN)
                .map_err(|error| ClientError::Usage(error.to_string()))?;
            let credential = ScramCredentialUpsertion::default()
                .with_name(text(user.as_str()))
                .with_mechanism(mechanism.code())
                .with_iterations(Iterations::MIN.get().cast_signed())
                .with_salt(Bytes::from(salt))
                .with_salted_password(Bytes::copy_from_slice(salted.expose()));
            let request =
                AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
            self.change_user(user, &request).await?;
        }
        Ok(())
    }

    /// Removes the passwords of a user. Its sessions end, and its ACLs stay.
    ///
    /// # Errors
    /// [`ClientError::Refused`], for example when the user does not exist.
    pub async fn remove_user(&self, user: &UserName) -> Result<()> {
        for mechanism in self.user(user).await?.mechanisms {
            let credential = ScramCredentialDeletion::default()
                .with_name(text(user.as_str()))
                .with_mechanism(mechanism.code());
            let request =
                AlterUserScramCredentialsRequest::default().with_deletions(vec![credential]);
            self.change_user(user, &request).await?;
        }
        Ok(())
    }

    /// Sends one change. Brokers refuse a request that names a user twice.
    async fn change_user(
        &self,
        user: &UserName,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<()> {
        let answer = self.call_controller(request, 0).await?;
        for result in &answer.results {
            let what = || format!("user {user}");
            ClientError::check(result.error_code, what, result.error_message.as_deref())?;
        }
        Ok(())
    }
}
