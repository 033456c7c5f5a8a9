//! Collects the records that one call returns.

use std::task::Poll;

/// Waits for one record, and adds those that are there, up to `max` in all. None are left when `next` has ended. An error after
/// the first record goes into `deferred`, for the next call.
pub(crate) fn poll_gather<T, E>(
    max: usize,
    deferred: &mut Option<E>,
    mut next: impl FnMut() -> Poll<Result<Option<T>, E>>,
) -> Poll<Result<Vec<T>, E>> {
    let mut records = Vec::new();
    while records.len() < max.max(1) {
        match next() {
            Poll::Ready(Ok(Some(record))) => records.push(record),
            Poll::Ready(Err(error)) if records.is_empty() => return Poll::Ready(Err(error)),
            Poll::Pending if records.is_empty() => return Poll::Pending,
            Poll::Ready(Err(error)) => {
                *deferred = Some(error);
                break;
            }
            Poll::Ready(Ok(None)) | Poll::Pending => break,
        }
    }
    Poll::Ready(Ok(records))
}
