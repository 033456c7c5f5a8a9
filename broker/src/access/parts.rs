//! Requests with several parts, of which only some may be allowed.

use std::sync::atomic::Ordering;

use highwater_protocol::codec::{ApiVersion, Encoder, Wire};
use highwater_replica::api_error::ApiError;

use super::{Guard, MESSAGES_MAX, Permissions};

/// The results of the parts that were taken out of a request, each with its position.
pub(super) struct Refused<U>(Vec<(usize, U)>);

/// Takes the parts that `check` refuses out of a request. `result` makes their entries of the response, whose memory is
/// counted in `permissions`: they wait until the other parts are done.
pub(super) fn sift<T, U: Wire>(
    permissions: &Permissions<'_>,
    parts: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ApiError>,
    result: impl Fn(&T, ApiError) -> U,
) -> Refused<U> {
    let refused = take_out(parts, check, result);
    for (_, result) in &refused.0 {
        let mut encoded = Encoder::new();
        result.encode(&mut encoded, ApiVersion(u16::MAX));
        // Strings and lists take a small multiple of their encoded size.
        let bytes = size_of::<(usize, U)>() + 4 * encoded.len();
        permissions.held.fetch_add(bytes, Ordering::Relaxed);
    }
    refused
}

fn take_out<T, U>(
    parts: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ApiError>,
    result: impl Fn(&T, ApiError) -> U,
) -> Refused<U> {
    let (mut refused, mut position) = (Vec::new(), 0);
    parts.retain(|part| {
        position += 1;
        let checked = check(part);
        let checked = checked.map_err(|mut error| {
            if refused.len() >= MESSAGES_MAX {
                error.message = String::new();
            }
            refused.push((position - 1, result(part, error)));
        });
        checked.is_ok()
    });
    Refused(refused)
}

impl<U: Send + 'static> Refused<U> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the same positions out of a list that belongs to the parts.
    pub(super) fn remove_from<T>(&self, list: &mut Vec<T>) {
        let mut positions = self.0.iter().map(|(position, _)| *position).peekable();
        let mut position = 0;
        list.retain(|_| {
            position += 1;
            positions.next_if_eq(&(position - 1)).is_none()
        });
    }

    /// Puts them between the results of the other parts.
    pub(super) fn merge(self, results: &mut Vec<U>) {
        if self.is_empty() {
            return;
        }
        let mut others = std::mem::take(results).into_iter();
        for (position, refused) in self.0 {
            results.extend(others.by_ref().take(position - results.len()));
            results.push(refused);
        }
        results.extend(others);
    }

    /// Merges them into this list of the response. Costs nothing if all parts are allowed.
    pub(super) fn into<T: 'static>(self, results: fn(&mut T) -> &mut Vec<U>) -> Guard<T> {
        if self.is_empty() {
            return Ok(None);
        }
        Ok(Some(Box::new(move |_, response| {
            self.merge(results(response));
        })))
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;

    use super::*;

    #[test]
    fn the_results_of_a_partly_authorized_request_keep_the_order_of_the_request() {
        for denied in 0..32 {
            let check = |part: &i32| match denied >> part & 1 {
                0 => Ok(()),
                _ => Err(ApiError {
                    code: ErrorCode::NotAuthorized,
                    message: String::new(),
                }),
            };
            let (mut parts, mut beside) = (vec![0, 1, 2, 3, 4], vec![0, 1, 2, 3, 4]);
            let refused = take_out(&mut parts, check, |part, _| *part);
            assert!(parts.iter().all(|part| check(part).is_ok()));
            refused.remove_from(&mut beside);
            assert_eq!(beside, parts);
            refused.merge(&mut parts);
            assert_eq!(parts, [0, 1, 2, 3, 4]);
        }
    }
}
