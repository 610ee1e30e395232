//! Security events (RFC 8935 section 2), and requests for Global Token Revocation.

use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::signals::{Protocol, Signal, SignalFault, Stream, all_streams, streams};
use exequatur_ledger::Revoke;
use exequatur_policy::trust::Provider;
use exequatur_verify::jose::{JwkSet, UnverifiedJws};
use futures_util::future::join_all;

use super::{
    notice::{Notice, present},
    stand_in::{channels, check_transmitter_keys},
};
use crate::facade::{call::Call, issuer_keys::transmitter_keys, message::refused::RequestRefusal};

/// The parameter with the token of a forwarded request.
pub(super) const TOKEN: &str = "transmitter_token";
/// The parameter with the body of a forwarded request for Global Token Revocation.
pub(super) const BODY: &str = "revocation";

/// Processes a token for each provider for which this region has keys. Several providers can share
/// a transmitter, and missing keys for one of them must not keep the token from the others.
pub(super) async fn accept(
    call: &Call<'_>,
    protocol: Protocol<'_>,
    token: &str,
    is_forwarded: bool,
) -> Result<(), RequestRefusal> {
    let outcome = accept_for_streams(call, protocol, token, is_forwarded).await;
    check_transmitter_keys(call.facade, token).and(outcome)
}

/// Processes a token for all providers of the policy that it is meant for, or for none of them.
async fn accept_for_streams(
    call: &Call<'_>,
    protocol: Protocol<'_>,
    token: &str,
    is_forwarded: bool,
) -> Result<(), RequestRefusal> {
    if all_streams(call.policy()).next().is_none() {
        return Err(refusal::NOT_FOUND.because("no `[[provider]]` has `security_events`").into());
    }
    let jws =
        UnverifiedJws::parse(token).map_err(|_| SignalFault::Malformed.refusal(protocol, None))?;
    let streams = streams(call.policy(), &jws).map_err(|fault| fault.refusal(protocol, None))?;
    let mut accepted = Vec::new();
    let mut faults = Vec::new();
    for stream in streams {
        let keys = transmitter_keys(call, stream, &jws).await?;
        match decide(call, stream, protocol, jws.clone(), &keys) {
            Ok((signal, revocations)) => accepted.push((stream, signal, revocations)),
            Err(fault) => faults.push((stream, fault)),
        }
    }
    // A token that one provider accepts may not fit the others of its transmitter, which is no
    // fault. Any other fault refuses the token, and is reported in preference.
    faults.retain(|(_, fault)| accepted.is_empty() || !fault.may_fit_other_stream());
    if let Some((stream, fault)) =
        faults.into_iter().min_by_key(|(_, fault)| fault.may_fit_other_stream())
    {
        return Err(report_and_refuse(call, stream, protocol, fault, &jws).into());
    }
    let mut form = vec![(TOKEN, token)];
    if let Protocol::GlobalRevocation(body) = protocol {
        form.push((BODY, body));
    }
    let outcomes = accepted.into_iter().map(|(stream, signal, revocations)| {
        let forward = (stream.transmitter.forward && !is_forwarded).then(|| form.clone());
        carry_out(call, stream.provider, protocol, (signal, revocations), forward)
    });
    join_all(outcomes).await.into_iter().collect()
}

/// Verifies a token for one stream, and translates its events into revocations. This has no effect.
fn decide<'p>(
    call: &Call<'_>,
    stream: Stream<'p>,
    protocol: Protocol<'_>,
    jws: UnverifiedJws,
    keys: &JwkSet,
) -> Result<(Signal<'p>, Vec<Revoke>), SignalFault> {
    let token = stream.verify(protocol, jws, keys)?;
    let now = present(call);
    let signal = stream.read(protocol, token.claims().members(), now)?;
    let revocations =
        signal.revocations(&call.facade.seal, &call.shared.revocations.current(), now.latest)?;
    Ok((signal, revocations))
}

/// Records and sends the revocations of a verified token, and updates the health of its stream.
async fn carry_out(
    call: &Call<'_>,
    provider: &Provider,
    protocol: Protocol<'_>,
    (signal, revocations): (Signal<'_>, Vec<Revoke>),
    forward: Option<Vec<(&'static str, &str)>>,
) -> Result<(), RequestRefusal> {
    let channels = channels(call);
    let report = |fault| {
        if let Some(channels) = channels {
            channels.add_signal(provider, protocol, fault, None, call.now);
        }
    };
    call.shared.logout_channels.contacts().note_signal(&signal, call.now);
    if let Some((event, target)) = signal.main_target() {
        let replay = signal.replay(&call.facade.seal);
        // The rate is checked after the signature, so that forged tokens cannot use it up.
        let count = || call.facade.transmitter_rates.check(&provider.issuer);
        if let Err(wait) = call.facade.memory.counted_signals.count_once(replay.key, count) {
            report(SignalFault::TooFast);
            return Err(RequestRefusal::after(refusal::RATE_LIMITED, wait));
        }
        let notice = Notice {
            provider,
            kind: target.kind(),
            signal: Some(event),
            targets: signal.targets().map(|(_, target)| target).collect(),
            revocations,
            replay,
            outdated_replay: signal.outdated_replay(&call.facade.seal),
            credential: signal.credential,
            forward,
        };
        let accepted = || {
            if let Some(channels) = channels {
                channels.clear_signals(provider, protocol);
            }
        };
        notice.carry_out(call, accepted).await.inspect_err(|refused| {
            if refused.refusal.id == refusal::LOGOUT_NO_ROOM {
                report(SignalFault::NoRoom);
            }
        })?;
    } else if let Some((channels, sent_at)) = channels.zip(signal.sent_at) {
        // An event without a target, such as a verification event, still shows that the stream
        // worked when the event was sent.
        channels.clear_stream(provider, sent_at.plus(provider.clock_slack));
    }
    for event in signal.events.iter().filter(|_| channels.is_some()) {
        call.shared.metrics.count_security_event(&provider.name, event);
    }
    Ok(())
}

/// Returns the refusal of a token. Reports a fault that an operator must repair.
fn report_and_refuse(
    call: &Call<'_>,
    stream: Stream<'_>,
    protocol: Protocol<'_>,
    fault: SignalFault,
    jws: &UnverifiedJws,
) -> Refusal {
    // This node's clock may be the wrong one, so the transmitter is not blamed.
    if fault.depends_on_clock() && !call.facade.issuance_gate.is_in_step() {
        return refusal::CLOCK_APART.into();
    }
    let mismatch = fault.mismatch(stream.transmitter, jws);
    let refusal = fault.refusal(protocol, mismatch.as_ref());
    // Any party can send a malformed or forged token, which must not raise an alarm.
    if fault.is_of_transmitter()
        && let Some(channels) = channels(call)
    {
        channels.add_signal(stream.provider, protocol, fault, mismatch, call.now);
    }
    refusal
}
