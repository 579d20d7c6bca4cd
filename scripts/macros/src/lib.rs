//! The attribute `#[compile_once]`.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{FnArg, Ident, ItemFn, Lifetime, Pat, ReturnType, Signature, parse_macro_input, parse_quote};

/// Compiles the body of an `async fn` only where it is defined, and keeps its signature.
///
/// The compiler generates the code of a future, and of all futures that it awaits, in every crate and codegen unit that
/// polls it. `Box::pin` in the caller does not prevent that. With this attribute, callers poll a `dyn Future`, which
/// costs one allocation for each call.
///
/// The function must not be generic, and its future must be `Send`. An associated function without a receiver needs
/// `#[compile_once(Self)]`.
#[proc_macro_attribute]
pub fn compile_once(scope: TokenStream, item: TokenStream) -> TokenStream {
    let function = parse_macro_input!(item as ItemFn);
    let is_associated = !scope.is_empty() || function.sig.receiver().is_some();

    expand(function, is_associated).unwrap_or_else(|error| error.to_compile_error().into())
}

/// Generates three functions: the original signature, the function that boxes the future, and the original body.
fn expand(ItemFn { attrs, vis, sig, block, .. }: ItemFn, is_associated: bool) -> syn::Result<TokenStream> {
    if sig.asyncness.is_none() || !sig.generics.params.is_empty() {
        return Err(syn::Error::new_spanned(sig, "expected an `async fn` without generic parameters"));
    }

    let mut outer = sig.clone();
    let arguments: Vec<Ident> = outer.inputs.iter_mut().map(forwarded_name).collect::<syn::Result<_>>()?;
    let boxed = boxed_signature(outer.clone());
    let body = Signature { ident: format_ident!("{}_body", sig.ident), ..sig };

    let scope = is_associated.then(|| quote!(Self::));
    let boxed_name = &boxed.ident;
    let body_name = &body.ident;
    let functions = quote! {
        #(#attrs)*
        #vis #outer { #scope #boxed_name(#(#arguments),*).await }

        #[inline(never)]
        #boxed { Box::pin(#scope #body_name(#(#arguments),*)) }

        #body #block
    };
    Ok(functions.into())
}

/// Returns the name of a parameter, and removes its `mut`, which only the body needs.
fn forwarded_name(parameter: &mut FnArg) -> syn::Result<Ident> {
    match parameter {
        FnArg::Receiver(receiver) => {
            receiver.mutability = None;
            Ok(receiver.self_token.into())
        }
        FnArg::Typed(typed) => match &mut *typed.pat {
            Pat::Ident(name) => {
                name.mutability = None;
                Ok(name.ident.clone())
            }
            pattern => Err(syn::Error::new_spanned(pattern, "expected a name instead of a pattern")),
        },
    }
}

fn boxed_signature(mut signature: Signature) -> Signature {
    NameElidedLifetimes.visit_signature_mut(&mut signature);
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };

    Signature {
        ident: format_ident!("{}_boxed", signature.ident),
        asyncness: None,
        generics: parse_quote!(<'future>),
        output: parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + 'future>>),
        ..signature
    }
}

/// Gives every borrow the lifetime of the boxed future.
struct NameElidedLifetimes;

impl VisitMut for NameElidedLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }

    /// The borrows in `Fn(&str)` belong to each call of the closure.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
