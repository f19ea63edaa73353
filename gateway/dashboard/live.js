// Keep the open page up to date: at once when a matching event arrives, and every few seconds.
//
// Two rules keep the load on the node low: slow requests are sent less often, and the event stream
// is closed if it has too many events.

import { findLiving, nodes } from "./nodes.js";
import { eventsFrom } from "./stream.js";

const EVERY_MS = 2_000;
const SOON_MS = 150; // One action often causes several events.
// The pause between requests is the duration of the last request multiplied by this factor.
const PAUSE_FACTOR = 50;
// The upper limit for the pause after a slow request. A page can override it.
const WAIT_MS_MAX = 5_000;
// Close the event stream if it delivers more events per second than this.
const EVENTS_MAX = 200;
const REOPEN_MS = 30_000;

/**
 * Calls `load` repeatedly until `stop`. `load` resolves to false if the node is unavailable.
 * `events` is the query for `/events`, or null. `every` is the usual pause between two requests,
 * and `pauseMax` the longest one after a slow request, both in milliseconds.
 */
export class Live {
	took = 0; // How many milliseconds the last request took.
	loadedAt = 0;
	isStopped = false;
	isLoading = false;
	isStale = false; // Whether something has changed during the current request.
	isWaiting = false; // Whether `changed` has set the timer `later`. The regular one is `timer`.

	constructor({ load, events, onConnectionChange, every = EVERY_MS, pauseMax = WAIT_MS_MAX }) {
		Object.assign(this, { load, events, onConnectionChange, every, pauseMax });
		this.onVisible = () => (document.hidden ? this.pause() : this.resume());
		document.addEventListener("visibilitychange", this.onVisible);
		this.resume();
	}

	stop() {
		this.isStopped = true;
		document.removeEventListener("visibilitychange", this.onVisible);
		this.pause();
	}

	pause() {
		clearTimeout(this.timer);
		clearTimeout(this.later);
		this.source?.close();
		this.source = null;
		this.isWaiting = false;
	}

	resume() {
		// Load the data before opening the stream, which takes one of the browser's six
		// connections.
		this.refresh();
		this.listen();
	}

	async refresh() {
		clearTimeout(this.timer);
		if (this.isLoading) return this.markStale();
		this.isLoading = true;
		this.isStale = false;
		const started = performance.now();
		const isAvailable = await this.load();
		this.took = performance.now() - started;
		this.loadedAt = performance.now();
		this.isLoading = false;
		if (this.isStopped || document.hidden) return;
		if (!isAvailable) {
			await findLiving(this.onConnectionChange);
			if (this.isStopped) return;
			if (!this.source) this.listen();
		}
		clearTimeout(this.timer);
		this.timer = setTimeout(
			() => this.refresh(),
			this.pauseOf(this.isStale ? SOON_MS : this.every),
		);
	}

	/** Load again after the current request, because its response may be too old. */
	markStale() {
		this.isStale = true;
	}

	/** The pause after a response: at least `least`, and longer if the request was slow. */
	pauseOf(least) {
		return Math.max(least, Math.min(PAUSE_FACTOR * this.took, this.pauseMax));
	}

	/** Load again soon after a change. Several changes in a short time cause only one request. */
	changed() {
		if (this.isLoading) return this.markStale();
		if (this.isWaiting) return;
		const next = this.loadedAt + this.pauseOf(SOON_MS);
		this.isWaiting = true;
		this.later = setTimeout(
			() => {
				this.isWaiting = false;
				if (!this.isStopped && !document.hidden) this.refresh();
			},
			Math.max(SOON_MS, next - performance.now()),
		);
	}

	listen() {
		if (this.events === null || this.source || this.isStopped || document.hidden) return;
		const source = eventsFrom(`events?${new URLSearchParams(this.events)}`);
		this.source = source;
		const second = { began: 0, count: 0 };
		const onEvent = () => {
			const now = performance.now();
			if (now - second.began > 1000) Object.assign(second, { began: now, count: 0 });
			if (++second.count > EVENTS_MAX) this.suspendStream();
			this.changed();
		};
		for (const kind of KINDS) source.addEventListener(kind, onEvent);
		source.onerror = () => {
			if (this.source !== source) return;
			// CLOSED means that the node refused the stream: it has too many clients.
			if (source.readyState === EventSource.CLOSED) this.suspendStream();
			if (!nodes.isLost) this.changed(); // The next request shows whether the node still answers.
		};
	}

	suspendStream() {
		this.source?.close();
		this.source = null;
		setTimeout(() => this.listen(), REOPEN_MS);
	}
}

// An `EventSource` needs a listener for each kind of event.
const KINDS = `
  submitted ready leased released retrying snoozed progress output cancel_requested blocked step woken paused restarted scheduled
  completed failed cancelled expired removed queue_paused queue_resumed
  queue_changed limit_changed limit_deleted limit_paused limit_resumed owners_changed cluster_changed
  schedule_changed schedule_deleted schedule_paused schedule_resumed schedule_missed schedule_skipped
  maintenance_began maintenance_ended type_refused type_accepted notification_refused operation_cancelled
  debounced submission_outdated
  tenant_erased
  key_stored key_deleted key_expired key_evicted
  worker_held_back worker_readmitted
  worker_joined worker_draining worker_left worker_lost leader_changed node_suspended node_resumed lost`
	.trim()
	.split(/\s+/);
