//! A node renews the certificate of a listener with its own CA. OpenSSL makes the old certificates, and judges the new ones.

use outpost_node::Hooks;

use crate::support::http;
use crate::support::node::TestNode;
use crate::support::scratch::Scratch;

/// `server.pem` has ended a day ago. It has the names of `outpost cert server`, and this subject.
async fn ended(subject: &str) -> Scratch {
    Scratch::with(&format!(
        "outpost cert ca --dir . && outpost cert server localhost 10.0.0.7 --dir .
         printf 'subjectAltName=DNS:localhost,IP:10.0.0.7,DNS:10.0.0.7\\nextendedKeyUsage=serverAuth' > extensions
         printf '[ca]\\ndefault_ca=own\\n[own]\\ndatabase=index\\nrand_serial=yes\\npolicy=any\\n[any]' > ca.cnf && touch index
         openssl req -new -key server.key -subj {subject} -out request
         openssl ca -batch -config ca.cnf -cert ca.pem -keyfile ca.key -md sha256 -outdir . -in request -out server.pem -notext \\
           -preserveDN -extfile extensions -startdate $(date -ud '-366 days' +%y%m%d%H%M%SZ) -enddate $(date -ud '-1 day' +%y%m%d%H%M%SZ)
         cp server.pem old.pem"
    ))
    .await
}

async fn start(files: &Scratch) -> TestNode {
    let listener = files.listener("server.pem", "server.key", None);
    TestNode::start_with(|config| config.listener.push(listener), Hooks::default()).await
}

#[e2e]
async fn a_device_that_trusts_the_ca_connects_after_the_end_of_the_first_certificate() {
    let files = ended("/CN=localhost").await;
    let node = start(&files).await;
    let address = node.listeners().all().into_iter().find(|one| one.tls.is_some());
    let address = node.listener(&address.expect("a listener with TLS").config.name);
    let connect = |options: &str| {
        format!(
            "openssl s_client -connect {address} -CAfile ca.pem -verify_return_error {options} < /dev/null"
        )
    };
    for options in ["-verify_hostname localhost", "-verify_ip 10.0.0.7"] {
        files.ok(&connect(&format!("{options} -attime $(date -d '+360 days' +%s)"))).await;
    }
    assert_ne!(files.run(&connect("-attime $(date -d '+370 days' +%s)")).await.code, Some(0));
    let shown = async |file: &str, what: &str| {
        files.ok(&format!("openssl x509 -in {file} -noout {what}")).await
    };
    for what in ["-pubkey", "-subject", "-ext subjectAltName"] {
        assert_eq!(shown("server.pem", what).await, shown("old.pem", what).await);
    }
    files.ok("openssl verify -CAfile ca.pem -attime $(date -d '+40 years' +%s) ca.pem").await;
    assert_eq!(http::get(node.http(), "/healthz").await.1["status"], "ok");
    node.stop().await;
}

#[e2e]
async fn a_certificate_of_another_program_or_without_the_key_of_its_ca_stays_and_is_a_problem() {
    let changes = ["true", "rm ca.key", "rm ca.key ca.pem && outpost cert ca --dir ."];
    for (subject, change) in
        ["/O=Plant/CN=localhost", "/CN=localhost", "/CN=localhost"].into_iter().zip(changes)
    {
        let files = ended(subject).await;
        files.ok(change).await;
        let node = start(&files).await;
        let problems = http::get(node.http(), "/healthz").await.1["problems"].to_string();
        assert!(problems.contains("ended at"), "{change}: {problems}");
        files.ok("cmp server.pem old.pem").await;
        node.stop().await;
    }
}
