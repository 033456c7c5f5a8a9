//! Response bodies that hold a part of a pool.
//!
//! A connection does not poll a body while the browser does not read. So a task of its own holds the data and the permits,
//! and can give them up when the session ends.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::viewers::Session;

const CHUNK_BYTES: usize = 64 << 10;

/// A body with the chunks that `work` sends. `permits` are held until the work, the connection or the session ends.
pub(crate) fn streamed<F: Future<Output = ()> + Send + 'static>(
    session: &Arc<Session>,
    permits: impl Send + 'static,
    work: impl FnOnce(mpsc::Sender<Bytes>) -> F,
) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    let (work, session) = (work(sender.clone()), Arc::clone(session));
    tokio::spawn(async move {
        let _permits = permits;
        tokio::select! {
            () = work => {}
            () = sender.closed() => {}
            () = session.ends() => {}
        }
    });
    Body::from_stream(futures_util::stream::poll_fn(move |context| {
        let polled = receiver.poll_recv(context);
        polled.map(|chunk| chunk.map(Ok::<_, !>))
    }))
}

/// A response with these bytes, for which `permits` pay until the last chunk has left.
pub(crate) fn paid(session: &Arc<Session>, permits: impl Send + 'static, bytes: Bytes) -> Response {
    let length = [(CONTENT_LENGTH, bytes.len())];
    let body = streamed(session, permits, |sender| async move {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            // A slice would keep all of the bytes in memory.
            if sender.send(Bytes::copy_from_slice(chunk)).await.is_err() {
                break;
            }
        }
    });
    (length, body).into_response()
}

/// The same for a page that is complete, and may be large.
pub(crate) async fn paid_page(
    session: &Arc<Session>,
    permits: impl Send + 'static,
    page: Response,
) -> Response {
    let (head, body) = page.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await;
    (head, paid(session, permits, bytes.unwrap_or_default())).into_response()
}
