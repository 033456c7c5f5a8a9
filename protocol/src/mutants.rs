//! Rules that can be broken on purpose, to prove that the tests notice.
//!
//! This is here because the crates that have such rules depend on no other crate together. The code that the macro
//! generates belongs to the crate that calls it, and so do its conditions: the switch exists in that crate's unit
//! tests, which `tests/mutants` runs, and with its feature `mutants`, which only the simulation enables.

/// Defines the mutants of a crate: the enum `Mutant`, and `is_on`, which is `false` at compile time except in the crate's
/// unit tests and with its feature `mutants`. There, the variable `HIGHWATER_MUTANT` or `switch_on` selects the rule that
/// is broken in a process. The module also gets the macro `mutate!`, which breaks a rule where the code applies it.
#[macro_export]
macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        pub(crate) use $crate::mutate;

        /// A rule of this crate, broken.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[$doc])* $name,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: [Self; [$(stringify!($name)),+].len()] = [$(Self::$name),+];

            /// Lets `mutate!` find the switch by the type, because a crate can have several enums.
            #[inline]
            pub(crate) fn is_on(self) -> bool {
                is_on(self)
            }
        }

        /// Whether a rule is broken in this process.
        #[cfg(not(any(test, feature = "mutants")))]
        pub(crate) const fn is_on(_mutant: Mutant) -> bool {
            false
        }

        #[cfg(any(test, feature = "mutants"))]
        static ON: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(usize::MAX);

        /// Whether a rule is broken in this process.
        #[cfg(any(test, feature = "mutants"))]
        #[allow(clippy::disallowed_methods, reason = "only tests read the environment")]
        pub(crate) fn is_on(mutant: Mutant) -> bool {
            static OF_PROCESS: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
            let of_process = OF_PROCESS.get_or_init(|| std::env::var("HIGHWATER_MUTANT").ok());
            ON.load(std::sync::atomic::Ordering::Relaxed) == mutant as usize
                || of_process.as_ref().is_some_and(|on| *on == format!("{mutant:?}"))
        }

        /// Breaks only this rule in the whole process from now on; with `None`, no rule.
        #[cfg(feature = "mutants")]
        pub fn switch_on(mutant: Option<Mutant>) {
            let number = mutant.map_or(usize::MAX, |mutant| mutant as usize);
            ON.store(number, std::sync::atomic::Ordering::Relaxed);
        }
    };
}

/// Marks the place where a mutant breaks a rule. Without the arms `Name => …`, what remains is the shipped code.
///
/// | Form | Shipped | With the mutant `Name` |
/// |---|---|---|
/// | `mutate!(a == b, Name => true)` | `a == b` | `true` |
/// | `mutate!(file.sync()?, Name => ());` | `file.sync()?;` | nothing |
/// | `mutate!(Name => return Ok(()));` | nothing | `return Ok(());` |
///
/// `Name` is a variant of the `Mutant` that the caller has imported.
/// An expression can have several arms. It becomes a branch of an `if`, so its temporaries, such as the guard of a lock,
/// are dropped where it ends.
#[doc(hidden)]
#[macro_export]
macro_rules! mutate {
    ($name:ident => $wrong:expr $(,)?) => {
        if Mutant::$name.is_on() {
            $wrong;
        }
    };
    ($shipped:expr, $name:ident => () $(,)?) => {
        if !Mutant::$name.is_on() {
            $shipped;
        }
    };
    ($shipped:expr, $($name:ident => $wrong:expr),+ $(,)?) => {
        $(if Mutant::$name.is_on() { $wrong } else)+ { $shipped }
    };
}
