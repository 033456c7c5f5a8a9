//! The client's side of a connection. The caller opens the stream.

use std::io::{self, BufReader, Read, Write};

use bytes::Bytes;

use crate::api::{Request, encode_request, read_response};

/// A longer response is none of Kafka's.
const FRAME_BYTES_MAX: u32 = 512 << 20;
/// Most elements of an array in a response.
const ELEMENTS_MAX: usize = 1 << 20;

/// Checks the length that a frame announces.
pub fn frame_length(announced: u32) -> io::Result<usize> {
    match announced <= FRAME_BYTES_MAX {
        true => Ok(announced as usize),
        false => Err(io::Error::other("this is no response of a Kafka broker")),
    }
}

/// Decodes the response to the request with this correlation id.
pub fn response_to<R: Request>(id: i32, frame: Bytes, version: i16) -> io::Result<R::Response> {
    match read_response::<R>(frame, version, ELEMENTS_MAX) {
        Ok((answered, response)) if answered == id => Ok(response),
        Ok(_) => Err(io::Error::other("the response belongs to another request")),
        Err(error) => Err(io::Error::other(format!(
            "the response is unreadable: {error}"
        ))),
    }
}

/// A blocking connection, with any number of requests in flight.
#[derive(Debug)]
pub struct Connection<S> {
    stream: BufReader<S>,
    sent: i32,
    answered: i32,
}

impl<S: Read + Write> Connection<S> {
    /// Begins to use a stream.
    pub fn new(stream: S) -> Self {
        Self {
            stream: BufReader::new(stream),
            sent: 0,
            answered: 0,
        }
    }

    /// Sends a request in the name of `client`.
    pub fn send<R: Request>(&mut self, request: &R, version: i16, client: &str) -> io::Result<()> {
        self.sent += 1;
        self.write(&encode_request(request, version, self.sent, client).concat())
    }

    /// The next response, which must belong to the oldest request without one.
    pub fn receive<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        self.answered += 1;
        let frame = self.frame()?;
        response_to::<R>(self.answered, frame, version)
    }

    /// Sends bytes as they are.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// The next frame without its length.
    pub fn frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; frame_length(u32::from_be_bytes(length))?];
        self.stream.read_exact(&mut frame)?;
        Ok(frame.into())
    }
}
