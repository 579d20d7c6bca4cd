//! Shortens builds by proving only once that a large component is `Send` and `Sync`.
//!
//! The compiler derives these traits from all fields, recursively, and repeats that for every handler and future that holds
//! the component. An explicit implementation ends the recursion.

/// Implements `Send` and `Sync` for a struct. It compiles only if all fields are listed, and each has both traits.
#[macro_export]
macro_rules! thread_safe {
    ($name:ident: $($field:ident)+) => {
        const _: fn(&$name) = |$name { $($field),+ }| {
            fn check<T: Send + Sync>(_: &T) {}
            $(check($field);)+
        };
        // SAFETY: The closure above checks the condition under which the compiler would implement the trait.
        unsafe impl Send for $name {}
        // SAFETY: The same.
        unsafe impl Sync for $name {}
    };
}
