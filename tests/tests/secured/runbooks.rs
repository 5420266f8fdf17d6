//! The runbooks for expired certificates, leaked keys, lost disks and lost passwords.

use std::process::Command;
use std::time::Duration;

use super::*;

/// Sends SIGHUP to a node until its log has a text.
fn reload_until(cluster: &mut Cluster, node: usize, text: &str) {
    let logged = wait_for(text, || {
        cluster.hang_up(node).unwrap();
        thread::sleep(Duration::from_millis(100));
        cluster.log(node).unwrap().contains(text).then_some(())
    });
    logged.unwrap();
}

#[test]
fn nodes_outlive_their_certificates_and_an_emptied_one_joins_again() {
    let folder = TempDir::new().unwrap();
    let (mut cluster, secured, addresses) = cluster(&folder);
    cluster.until_whole().unwrap();
    let before = leader(&cluster);
    let mut open = secured.log_in(before).unwrap();
    let mut write = || {
        let request = produce_request(NAME, 0, plain_batch(&[vec![7]]).unwrap(), -1);
        produced_at(&open.call(9, &request).unwrap())
    };
    wait_for("the first write", || write().ok()).unwrap();
    for (node, address) in addresses.iter().enumerate() {
        let names = [&*address.ip().to_string(), NODE_NAME];
        let time = Duration::from_secs(10);
        tls::issue_for(&secured.dir, &secured.certificates(node), &names, time).unwrap();
        cluster.hang_up(node).unwrap();
    }
    for node in 0..NODES {
        reload_until(&mut cluster, node, "certificate_expired");
    }
    wait_for("a refusal", || secured.connect(before).err()).unwrap();
    // Open connections go on, and refused ones move no leader.
    write().unwrap();
    let emptied = addresses.iter().position(|one| *one != before).unwrap();
    let warnings = |cluster: &Cluster| {
        cluster
            .log(emptied)
            .unwrap()
            .matches("certificate_expired")
            .count()
    };
    let earlier = warnings(&cluster);
    cluster.kill(emptied).unwrap();
    fs::remove_dir_all(cluster.data_dir(emptied)).unwrap();
    cluster.launch(emptied).unwrap();
    // A start during the renewal could read the new key with the old certificate, and would fail.
    wait_for("the start", || (warnings(&cluster) > earlier).then_some(())).unwrap();

    secured.renew(&binary().unwrap()).unwrap();
    cluster.until_whole().unwrap();
    let mut again = secured.log_in(leader(&cluster)).unwrap();
    wait_for("the records", || {
        read_all(&mut again, NAME, 0)
            .ok()
            .filter(|read| read.len() >= 2)
    })
    .unwrap();
    secured.log_in(addresses[emptied]).unwrap();
}

#[test]
fn a_leaked_key_is_of_no_use_after_its_authority_was_replaced() {
    let node = Single::start("", &[]);
    let (old, port) = (&node.secured, node.addresses("peer")[0]);
    let (own, hosts) = (old.certificates(0), ["127.0.0.1".to_owned()]);
    let new = Secured::create(&binary().unwrap(), &node.folder.path().join("new"), &hosts).unwrap();
    let leaked = tls::client(&new.authority(), Some(&own)).unwrap();
    let fresh = tls::client(&new.authority(), Some(&new.certificates(0))).unwrap();
    let until_admitted = |expected: [bool; 2]| {
        node.server.hang_up().unwrap();
        let ask = |config| Connection::connect_tls(port, config)?.api_versions();
        let admitted = || [leaked.clone(), fresh.clone()].map(|config| ask(config).is_ok());
        wait_for("the new files", || (admitted() == expected).then_some(())).unwrap();
    };
    let both = [old, &new].map(|one| fs::read(one.authority()).unwrap());
    fs::write(own.join("ca.crt"), both.concat()).unwrap();
    for file in ["tls.crt", "tls.key"] {
        fs::copy(new.certificates(0).join(file), own.join(file)).unwrap();
    }
    until_admitted([true, true]);
    fs::copy(new.authority(), own.join("ca.crt")).unwrap();
    until_admitted([false, true]);
}

#[test]
fn only_the_files_of_the_server_end_a_lockout() {
    let folder = TempDir::new().unwrap();
    let file = |name: &str| folder.path().join(name);
    let administer = |user: &str| {
        fs::write(file("dlog.toml"), format!("'super.users' = 'User:{user}'")).unwrap();
        fs::write(file("admin"), format!("{user}:{PASSWORD}")).unwrap();
    };
    administer("first");
    let options = ServerOptions::new(file("data"))
        .set("kafka", "SASL_PLAINTEXT://127.0.0.1:0")
        .set(MECHANISMS.0, MECHANISMS.1)
        .set("config", file("dlog.toml").display())
        .set("dlog.admin.file", file("admin").display());
    let server = options.start().unwrap();
    administer("rescue");
    server.hang_up().unwrap();
    wait_for("the new user", || {
        users::log_in(server.kafka, "rescue").ok()
    })
    .unwrap();

    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=rescue\nsasl.password={PASSWORD}"
    );
    fs::write(file("login"), login).unwrap();
    let run = |words: &str| {
        let mut command = Command::new(binary().unwrap());
        command
            .args(words.split(' '))
            .args(["-b", &server.kafka.to_string()]);
        must(command.arg("--command-config").arg(file("login")))
            .map_err(|error| format!("{error:#}"))
    };
    run("user remove first").unwrap();
    assert!(
        run("user remove rescue")
            .unwrap_err()
            .contains("last super user")
    );
    run("config set log.retention.ms=1d").unwrap();
    run("config set super.users=User:other").unwrap_err();
}

#[test]
fn a_node_keeps_its_files_while_new_ones_would_cut_it_off() {
    let folder = TempDir::new().unwrap();
    let (mut cluster, old, addresses) = cluster(&folder);
    let hosts: Vec<_> = addresses.iter().map(|at| at.ip().to_string()).collect();
    let new = Secured::create(&binary().unwrap(), &folder.path().join("new"), &hosts).unwrap();
    let install = |node: usize, authorities: &[&Secured]| {
        for file in ["tls.crt", "tls.key"] {
            fs::copy(
                new.certificates(node).join(file),
                old.certificates(node).join(file),
            )
            .unwrap();
        }
        let authorities = authorities
            .iter()
            .flat_map(|one| fs::read(one.authority()).unwrap());
        // A node may compare its files at any time, and an empty ca.crt is valid for clients.
        let [written, file] = ["ca.new", "ca.crt"].map(|name| old.certificates(node).join(name));
        fs::write(&written, authorities.collect::<Vec<_>>()).unwrap();
        fs::rename(written, file).unwrap();
    };
    install(0, &[&new]);
    reload_until(
        &mut cluster,
        0,
        "the new ca.crt rejects the certificate of node",
    );
    let log = cluster.log(0).unwrap();
    assert!(
        log.contains("in this order") && !log.contains("certificates_replaced"),
        "{log}"
    );
    install(0, &[&old, &new]);
    reload_until(&mut cluster, 0, "rejects the new tls.crt");
    assert!(
        cluster
            .log(0)
            .unwrap()
            .contains("peer_authorities_replaced")
    );
    old.connect(addresses[0]).unwrap();

    // The first two steps of the order at once: no node waits for the others for ever.
    for node in 1..NODES {
        install(node, &[&old, &new]);
    }
    let all_renewed = wait_for("the new certificates", || {
        (0..NODES).for_each(|node| cluster.hang_up(node).unwrap());
        thread::sleep(Duration::from_millis(100));
        addresses
            .iter()
            .all(|at| new.connect(*at).is_ok())
            .then_some(())
    });
    all_renewed.unwrap();

    let on_peer_port = |cluster: &Cluster| {
        let log = cluster.log(0).unwrap();
        let replaced = log
            .lines()
            .filter(|line| line.contains("certificates_replaced"));
        replaced.filter(|line| line.contains("peers")).count()
    };
    let before = on_peer_port(&cluster);
    install(0, &[&new]);
    cluster.hang_up(0).unwrap();
    wait_for("the last step", || {
        (on_peer_port(&cluster) > before).then_some(())
    })
    .unwrap();
}

#[test]
fn files_with_a_damaged_certificate_that_earlier_releases_skipped_start_a_node() {
    let folder = TempDir::new().unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    let secured = Secured::create(&binary().unwrap(), &folder.path().join("tls"), &hosts).unwrap();
    let damaged = "\u{feff}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let authorities = fs::read_to_string(secured.authority()).unwrap() + damaged;
    fs::write(secured.certificates(0).join("ca.crt"), authorities).unwrap();
    let options = secured.server(
        0,
        "127.0.0.1:0",
        ServerOptions::new(folder.path().join("data")),
    );
    let server = options.set("peer", "127.0.0.1:0").start().unwrap();
    secured.connect(server.kafka).unwrap();
    wait_for("a report of the damage", || {
        server
            .log()
            .unwrap()
            .contains("certificates_refused")
            .then_some(())
    })
    .unwrap();
}
