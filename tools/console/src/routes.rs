//! The table of routes. `docs/reference/CONSOLE-ROUTES.md` lists the same.

use axum::http::{Method, StatusCode};
use futures_util::future::BoxFuture;

use crate::problem::Problem;
use crate::visit::{PageResult, Visit};
use crate::{Allow, address, pages, records};

pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// A segment in braces matches any name.
    pub(crate) path: &'static str,
    pub(crate) needs: Allow,
    pub(crate) handler: fn(Visit) -> BoxFuture<'static, PageResult>,
}

macro_rules! route {
    ($method:ident $path:literal, $needs:ident, $handler:path) => {
        $crate::routes::Route {
            method: stringify!($method),
            path: $path,
            needs: $crate::Allow::$needs,
            handler: |visit| Box::pin($handler(visit)),
        }
    };
}
pub(crate) use route;

/// The decoded names in a path, by the words in the braces of its route.
pub(crate) type Parts = Vec<(&'static str, String)>;

/// Every route. An action has two: GET shows what it would do, POST does it.
pub(crate) fn all() -> impl Iterator<Item = &'static Route> {
    let actions = pages::ACTIONS.iter().flatten();
    pages::PAGES.iter().chain(actions).chain(records::ROUTES)
}

pub(crate) fn find(method: &Method, path: &str) -> Result<(&'static Route, Parts), Problem> {
    let mut problem = Problem::new(StatusCode::NOT_FOUND, "There is no such page.");
    for route in all() {
        match route.parts_of(path) {
            Some(parts) if route.method == method.as_str() => return Ok((route, parts)),
            Some(_) => problem = Problem::wrong_method(),
            None => {}
        }
    }
    Err(problem)
}

impl Route {
    /// The fields that may be long. Only a route that has some takes a large form.
    pub(crate) fn long_fields(&self) -> &'static [&'static str] {
        match (self.method, self.path) {
            ("POST", "/topics/{topic}/send" | "/topics/{topic}/records") => {
                &["key", "value", "headers"]
            }
            ("POST", "/register-schema") => &["schema", "references"],
            ("GET", "/topics/{topic}/records") => &["next"],
            (_, "/topics/{topic}/trim") => &["plan"],
            (_, "/groups/{group}/reset") => &["plan", "topics"],
            _ => &[],
        }
    }

    fn parts_of(&self, path: &str) -> Option<Parts> {
        let (mut segments, mut parts) = (path.split('/'), Vec::new());
        for own in self.path.split('/') {
            let segment = segments.next()?;
            match own.strip_prefix('{').and_then(|own| own.strip_suffix('}')) {
                Some(name) if !segment.is_empty() => parts.push((name, address::name_of(segment)?)),
                None if own == segment => {}
                _ => return None,
            }
        }
        segments.next().is_none().then_some(parts)
    }
}
