//! The listener for producers over HTTP.

use super::*;

#[test]
fn the_http_listener_needs_a_security_mode_beyond_loopback() {
    let local = load_sets(&["http.listen=127.0.0.1:8082"]).unwrap();
    local.config.check_mode_is_chosen().unwrap();
    assert!(local.warnings.is_empty());

    let unchosen = load_sets(&["http.listen=0.0.0.0:8082"]).unwrap().config;
    assert_eq!(
        unchosen.beyond_loopback(),
        [("http.listen", "0.0.0.0:8082")]
    );
    let error = unchosen.check_mode_is_chosen().unwrap_err();
    assert!(error.to_string().contains("`http.listen` is 0.0.0.0:8082"));

    let open = load_sets(&["http.listen=0.0.0.0:8082", "security.mode=off"]).unwrap();
    open.config.check_mode_is_chosen().unwrap();
    assert!(open.warnings.concat().contains("can write to every topic"));
}

#[test]
fn the_http_listener_cannot_share_its_address() {
    for key in [
        "listen",
        "admin.listen",
        "console.listen",
        "schemas.listen",
        "kafka.listeners",
    ] {
        let other = format!("{key}=127.0.0.1:8082");
        let error = load_sets(&["http.listen=127.0.0.1:8082", &other]).unwrap_err();
        let expected = format!("also the address of `{key}`");
        assert!(error.to_string().contains(&expected), "{error}");
    }
    load_sets(&["http.listen=127.0.0.1:0", "listen=127.0.0.1:0"]).unwrap();
}
