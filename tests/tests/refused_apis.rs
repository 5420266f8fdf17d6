//! Delegation tokens and changes of the voters. The error codes are those of Apache Kafka 4.4.0 with a static quorum and without
//! tokens: it got the same requests.

use bytes::Buf as _;
use dlog_system_tests::requests::unregister_controller;
use dlog_system_tests::server::{Server, ServerOptions};
use dlog_system_tests::users::{self, ADMIN, log_in};
use dlog_system_tests::wire::Connection;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::{
    AddRaftVoterRequest, CreateDelegationTokenRequest, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RemoveRaftVoterRequest, RenewDelegationTokenRequest,
};
use tempfile::TempDir;
use uuid::Uuid;

/// The error codes of the four requests for tokens.
fn token_codes(client: &mut Connection) -> [i16; 4] {
    let created = client.call(3, &CreateDelegationTokenRequest::default());
    let renewed = client.call(2, &RenewDelegationTokenRequest::default());
    let expired = client.call(2, &ExpireDelegationTokenRequest::default());
    let described = client.call(3, &DescribeDelegationTokenRequest::default());
    [
        created.unwrap().error_code,
        renewed.unwrap().error_code,
        expired.unwrap().error_code,
        described.unwrap().error_code,
    ]
}

#[test]
fn tokens_and_voters_are_announced_and_refused() {
    let folder = TempDir::new().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let mut client = Connection::open(server.kafka).unwrap();
    let apis = client.api_versions().unwrap();
    let apis: Vec<_> = apis
        .iter()
        .map(|api| (api.api_key, api.min_version, api.max_version))
        .collect();
    for api in [
        (38, 1, 3),
        (39, 1, 2),
        (40, 1, 2),
        (41, 1, 3),
        (80, 0, 1),
        (81, 0, 0),
        (94, 0, 0),
    ] {
        assert!(apis.contains(&api), "{api:?}");
    }
    assert_eq!(token_codes(&mut client), [64; 4]);

    let known = Uuid::from_u128(7);
    for (cluster, directory, code) in [
        (None, known, 35),
        (Some("other"), known, 104),
        (None, Uuid::nil(), 42),
    ] {
        let added = AddRaftVoterRequest::default()
            .with_cluster_id(cluster.map(Into::into))
            .with_voter_directory_id(directory);
        assert_eq!(client.call(0, &added).unwrap().error_code, code);
        let removed = RemoveRaftVoterRequest::default()
            .with_cluster_id(cluster.map(Into::into))
            .with_voter_directory_id(directory);
        assert_eq!(client.call(0, &removed).unwrap().error_code, code);
    }
    for (controller, code) in [(1, 42), (77, 136)] {
        client
            .write_raw(&unregister_controller(controller))
            .unwrap();
        let mut answer = client.read_frame().unwrap().unwrap();
        // The header, and the throttle time.
        answer.advance(5 + 4);
        assert_eq!(answer.get_i16(), code);
    }
}

#[test]
fn a_user_learns_that_tokens_are_disabled() {
    let folder = TempDir::new().unwrap();
    let options = ServerOptions::new(folder.path().join("data"));
    let server = users::with_logins(options, folder.path())
        .unwrap()
        .start()
        .unwrap();
    users::create(server.kafka, ["ann"]).unwrap();
    for (user, for_another) in [(ADMIN, 61), ("ann", 65)] {
        let mut client = log_in(server.kafka, user).unwrap();
        assert_eq!(token_codes(&mut client), [61; 4]);
        let request = CreateDelegationTokenRequest::default()
            .with_owner_principal_type(Some("User".into()))
            .with_owner_principal_name(Some("bob".into()));
        let answer = client.call(3, &request).unwrap();
        assert_eq!(answer.error_code, for_another);
        assert_eq!(
            (
                &*answer.principal_name,
                &*answer.token_requester_principal_name
            ),
            ("bob", user)
        );
        let renewer = CreatableRenewers::default().with_principal_type("Group".into());
        let request = CreateDelegationTokenRequest::default().with_renewers(vec![renewer]);
        assert_eq!(client.call(2, &request).unwrap().error_code, 67);
    }
}
