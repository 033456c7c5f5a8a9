//! A registry on loopback. The tests of the command line include this file too.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use serde_json::Value;

/// A registry's address, and the heads of its requests. `Null` is a 404, and a number is a status.
pub(super) fn mock(response: fn(&str) -> Value) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (heads, seen)) = (listener.local_addr().unwrap(), channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = response(head.split([' ', '?']).nth(1).unwrap());
            let status = body
                .as_u64()
                .unwrap_or(if body.is_null() { 404 } else { 200 });
            heads.send(head).unwrap();
            write!(
                stream,
                "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}"
            )
            .unwrap();
        }
    });
    (address.to_string(), seen)
}
