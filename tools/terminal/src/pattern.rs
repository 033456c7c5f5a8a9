//! Names with `*` and `?` in them.

use highwater_client::Acl;

/// A pattern for names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(String);

impl std::str::FromStr for Pattern {
    type Err = !;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Pattern {
    /// A name that a user may describe only if it may describe all that fit.
    pub fn covering_name(&self) -> String {
        match self.0.split_once(['*', '?']) {
            Some((prefix, _)) => format!("{prefix}{}", Acl::ANY_ENDING),
            None => self.0.clone(),
        }
    }

    /// The only name that fits, if the pattern has no `*` or `?`.
    pub fn name(&self) -> Option<&str> {
        (!self.0.contains(['*', '?'])).then_some(self.0.as_str())
    }

    /// Whether the whole name fits. Linear in the name for each `*`, never exponential: only the last
    /// star has to be tried again.
    pub fn fits(&self, name: &str) -> bool {
        let (pattern, name) = (self.0.as_bytes(), name.as_bytes());
        let (mut in_pattern, mut in_name) = (0, 0);
        let mut star: Option<(usize, usize)> = None;
        while in_name < name.len() {
            match pattern.get(in_pattern) {
                Some(b'*') => {
                    star = Some((in_pattern, in_name));
                    in_pattern += 1;
                }
                Some(byte) if *byte == b'?' || *byte == name[in_name] => {
                    in_pattern += 1;
                    in_name += 1;
                }
                _ => match star {
                    Some((at, taken)) => {
                        star = Some((at, taken + 1));
                        in_pattern = at + 1;
                        in_name = taken + 1;
                    }
                    None => return false,
                },
            }
        }
        pattern[in_pattern..].iter().all(|byte| *byte == b'*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, name: &str) -> bool {
        pattern.parse::<Pattern>().unwrap().fits(name)
    }

    #[test]
    fn a_star_matches_any_text_and_a_question_mark_matches_one_character() {
        for (pattern, name) in [
            ("orders", "orders"),
            ("*", ""),
            ("*", "anything"),
            ("orders.*", "orders.eu"),
            ("*.eu", "orders.eu"),
            ("o*s.*u", "orders.eu"),
            ("**a**", "bab"),
            ("order?", "orders"),
            ("a*b*c", "aXbbYbc"),
        ] {
            assert!(fits(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("orders", "orders.eu"),
            ("order?", "order"),
            ("", "a"),
            ("*x", "xy"),
            ("a*b", "acbc"),
        ] {
            assert!(!fits(pattern, name), "{pattern} {name}");
        }
        assert!(!fits(&"*a".repeat(50), &"a".repeat(49)));
    }
}
