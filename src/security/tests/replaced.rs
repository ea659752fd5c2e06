//! One CA after the other, and what those who knew an earlier one still find.

use rustls::pki_types::CertificateDer;

use super::*;

/// Another CA signs from here on, beside those that count still.
fn replace(keyring: &Keyring, counting: &[Fingerprint]) -> Fingerprint {
    let (next, shared) = keyring.successor().unwrap();
    assert!(keyring.follow(&[next]).is_err(), "its keys are nowhere yet");
    keyring.keep(&shared).unwrap();
    keyring.keep(&shared).unwrap();
    let cas = [counting, &[next]].concat();
    assert!(keyring.follow(&cas).unwrap() && !keyring.follow(&cas).unwrap());
    assert_eq!(keyring.ca().fingerprint(), next);
    next
}

#[tokio::test]
async fn who_trusts_a_ca_that_was_replaced_several_times_still_finds_the_managers() {
    let (dir, first) = (tempfile::tempdir().unwrap(), ca());
    let keyring = Keyring::create(dir.path(), &first).unwrap();
    let second = replace(&keyring, &[first.fingerprint()]);
    let third = replace(&keyring, &[second]);
    replace(&keyring, &[]);
    assert_eq!(keyring.trusted().len(), 1);
    assert!(keyring.leads_from(first.fingerprint()) && keyring.leads_from(third));
    assert!(!keyring.leads_from(ca().fingerprint()));

    let again = Keyring::load(dir.path()).unwrap().unwrap();
    let leaf = again.ca().issue_manager(1, &[]).unwrap();
    for client in [
        session_client(first.trust(), None).unwrap(),
        session_client(again.ca().trust(), None).unwrap(),
        pinned_client(first.fingerprint()).unwrap(),
    ] {
        let (_, by_client) = shake(api_server(&leaf), client, manager_name()).await;
        by_client.unwrap();
    }
    // And nobody who trusts the last one believes an earlier one.
    let old = first.issue_manager(1, &[]).unwrap();
    let client = session_client(again.ca().trust(), None).unwrap();
    let (_, by_client) = shake(api_server(&old), client, manager_name()).await;
    assert_eq!(invalid(by_client), CertificateError::UnknownIssuer);
}

/// Whether OpenSSL finds the way from a certificate to the CA that a client trusts. At each step it looks for that one, and else
/// takes the first certificate that fits, and never another one.
fn openssl_finds(shown: &[CertificateDer<'_>], trusted: &Trust) -> bool {
    let names = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
        (parsed.subject().to_string(), parsed.issuer().to_string())
    };
    let (trusted, _) = names(trusted.certificate());
    let (mut at, mut signer) = names(&shown[0]);
    while signer != trusted && signer != at {
        let next = shown[1..]
            .iter()
            .map(names)
            .find(|(subject, _)| *subject == signer);
        let Some(next) = next else { return false };
        (at, signer) = next;
    }
    signer == trusted
}

/// `curl` and Python refused managers from the second replacement on.
#[tokio::test]
async fn clients_with_openssl_find_the_managers_too() {
    for all_count in [false, true] {
        let (first, mut trusted) = (ca(), Vec::new());
        let keyring = Keyring::of(&first).unwrap();
        for _ in 0..6 {
            trusted.push(keyring.ca());
            let counting: Vec<_> = keyring.trusted().iter().map(Trust::fingerprint).collect();
            replace(&keyring, if all_count { &counting } else { &[] });
            let leaf = keyring.ca().issue_manager(1, &[]).unwrap();
            for ca in &trusted {
                assert!(
                    openssl_finds(&leaf.chain(), ca.trust()),
                    "{}: {all_count}",
                    trusted.len()
                );
                for client in [session_client(ca.trust(), None), pinned_client(ca.fingerprint())] {
                    let (_, by_client) = shake(api_server(&leaf), client.unwrap(), manager_name()).await;
                    by_client.unwrap();
                }
            }
        }
    }
}

/// Each removal of a manager replaces the CA, and the seventh shut out all clients with the `ca.pem` of the first day.
#[tokio::test]
async fn the_first_ca_leads_to_the_managers_after_any_number_of_replacements() {
    let first = ca();
    let mut keyring = Keyring::create(tempfile::tempdir().unwrap().path(), &first).unwrap();
    let (mut earlier, mut lengths) = (Vec::new(), Vec::new());
    for _ in 0..16 {
        // Each is made by a manager that has joined just before.
        let dir = tempfile::tempdir().unwrap();
        let shared = keyring.share(keyring.ca().fingerprint()).unwrap();
        keyring = Keyring::receive(dir.path(), &shared).unwrap();
        earlier.push(keyring.ca());
        replace(&keyring, &[]);
        let leaf = keyring.ca().issue_manager(1, &[]).unwrap();
        lengths.push(leaf.chain().len());
        for ca in earlier.iter().rev().take(6).chain(earlier.first()) {
            assert!(openssl_finds(&leaf.chain(), ca.trust()), "{}", earlier.len());
            for client in [session_client(ca.trust(), None), pinned_client(ca.fingerprint())] {
                let (_, by_client) = shake(api_server(&leaf), client.unwrap(), manager_name()).await;
                by_client.unwrap();
            }
        }
    }
    assert_eq!(lengths[13], lengths[15], "the chain stops growing");
    let shared = keyring.share(keyring.ca().fingerprint()).unwrap();
    let token_key = first.keys_pem().lines().rev().nth(1).unwrap().to_owned();
    assert!(!shared.contains(&token_key), "only the signing key is handed on");
}

#[test]
fn a_manager_that_joins_is_given_all_that_it_needs() {
    let (dir, first) = (tempfile::tempdir().unwrap(), ca());
    let keyring = Keyring::of(&first).unwrap();
    let next = replace(&keyring, &[first.fingerprint()]);
    let shared = keyring.share(next).unwrap();
    let theirs = Keyring::receive(dir.path(), &shared).unwrap();
    let (ours, theirs) = (keyring.ca(), theirs.ca());
    assert_eq!(ours.fingerprint(), theirs.fingerprint());
    assert!(ours.chain().eq(theirs.chain()));
    assert!(Keyring::receive(dir.path(), "rubbish").is_err());
    assert!(keyring.keep("rubbish").is_err());
}

/// Who had the CA's key could tell the secret of every token that the API had made.
#[test]
fn a_token_s_secret_takes_the_holder_and_the_key_of_its_time() {
    let (first, holder) = (ca(), ApiToken::generate().unwrap());
    let keyring = Keyring::of(&first).unwrap();
    let maker = |holder: &ApiToken| TokenMaker::new(&keyring, holder);
    let (api, join) = (maker(&holder).api_token(7), maker(&holder).join_token(7));
    assert_eq!(maker(&holder).api_token(7).hash(), api.hash());
    let others = [
        maker(&ApiToken::generate().unwrap()).api_token(7).hash(),
        maker(&holder).api_token(8).hash(),
        join.hash(),
    ];
    assert!(!others.contains(&api.hash()));

    let next = replace(&keyring, &[first.fingerprint()]);
    assert_ne!(maker(&holder).api_token(7).hash(), api.hash());
    // A request that is repeated is told the same token, for as long as that can be found.
    let told = maker(&holder).earlier_api_token(7, &api.hash()).unwrap();
    assert_eq!(told.to_string(), api.to_string());
    let told = maker(&holder).earlier_join_token(7, &join.hash()).unwrap();
    assert_eq!(told.to_string(), join.to_string());
    keyring.follow(&[next]).unwrap();
    assert!(maker(&holder).earlier_api_token(7, &api.hash()).is_none());
}

/// When all managers died before they had noted that the entry with the new CA was committed, its keys were gone for good.
#[test]
fn an_earlier_state_takes_no_later_ca_away() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(dir.path(), &Ca::generate("one").unwrap()).unwrap();
    let (first, (next, keys)) = (keyring.ca().fingerprint(), keyring.successor().unwrap());
    keyring.keep(&keys).unwrap();
    keyring.follow(&[first, next]).unwrap();
    keyring.follow(&[first]).unwrap();

    let keyring = Keyring::load(dir.path()).unwrap().unwrap();
    assert_eq!(keyring.ca().fingerprint(), first);
    keyring.follow(&[next]).unwrap();
    assert_eq!((keyring.ca().fingerprint(), keyring.share(first)), (next, None));
}
