//! Why a proof has failed, as the user reads it.

use crate::Findings;

/// `Ok` is a proof. An error only says that none was found, so nothing may be concluded from it.
pub(super) type Proof<T = ()> = Result<T, Problem>;

#[derive(Debug, Clone)]
pub(super) struct Problem {
    /// The place in the document. It is empty for the root.
    path: String,
    reason: String,
    remedy: Remedy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    Relax,
    CloseObject,
    KeepOptional,
    RequireTag,
    UseAnyOf,
    UseRef,
    Simplify,
}

impl Remedy {
    fn text(self) -> &'static str {
        match self {
            Self::Relax => "relax the reader's schema, or leave this as it was",
            Self::CloseObject => {
                "to add optional properties, begin with `additionalProperties: false`"
            }
            Self::KeepOptional => {
                "keep `required` as it was, since validators do not fill in defaults"
            }
            Self::RequireTag => {
                "list the property that tells them apart in `required` from the first version on, or use `anyOf`"
            }
            Self::UseAnyOf => "use `anyOf`",
            Self::UseRef => "use $ref",
            Self::Simplify => "simplify this part",
        }
    }
}

impl Problem {
    pub(super) fn new(reason: &str, remedy: Remedy) -> Self {
        Self {
            path: String::new(),
            reason: format!("{reason:.300}"),
            remedy,
        }
    }

    /// Nothing shows that the writer's values satisfy this keyword of the reader.
    pub(super) fn unproven(keyword: &str) -> Self {
        let reason = format!("the reader's `{keyword}` may refuse what the writer allows");
        Self::new(&reason, Remedy::Relax)
    }

    /// The reader has the schema `false` at this keyword.
    pub(super) fn forbidden(keyword: &str) -> Self {
        Self::new(
            &format!("the reader's `{keyword}` forbids it"),
            Remedy::Relax,
        )
    }

    /// The problem of a member, as seen from its object or array.
    pub(super) fn within(mut self, member: &str) -> Self {
        self.path = format!("/{member:.100}{:.400}", self.path);
        self
    }

    pub(super) fn bytes(&self) -> usize {
        self.path.len() + self.reason.len()
    }

    pub(super) fn report(&self, found: &mut Findings) {
        let path = if self.path.is_empty() {
            "/"
        } else {
            &self.path
        };
        found.add(path, &self.reason, self.remedy.text());
    }
}

/// Failed attempts at one proof.
#[derive(Default)]
pub(super) struct Attempts {
    best: Option<Problem>,
}

impl Attempts {
    /// Keeps the attempt that came furthest into the document. A complaint about an open object says least, since any two
    /// unrelated objects cause it.
    pub(super) fn add(&mut self, problem: Problem) {
        let rank = |one: &Problem| {
            (
                one.path.matches('/').count(),
                one.remedy != Remedy::CloseObject,
            )
        };
        if self
            .best
            .as_ref()
            .is_none_or(|best| rank(&problem) >= rank(best))
        {
            self.best = Some(problem);
        }
    }

    pub(super) fn into_problem(self) -> Problem {
        self.best
            .unwrap_or_else(|| Problem::new("no option matches", Remedy::Relax))
    }
}
