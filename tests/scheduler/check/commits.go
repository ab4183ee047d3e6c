package check

func (r *Result) checkJobs(h History) {
	payloads := map[string]string{}
	created, ran, deleted := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, commit := range h.Commits {
		deleted[commit.ID] = commit.Deleted
		if commit.ID == "" || commit.Deleted || commit.Owner != 0 {
			continue
		}
		if created[commit.Payload] {
			r.add(AcceptedTwice, "%s was created again, as %s", commit.Payload, commit.ID)
		}
		if _, used := payloads[commit.ID]; used {
			r.add(LostJob, "the id %s was used again", commit.ID)
		}
		created[commit.Payload], payloads[commit.ID] = true, commit.Payload
	}
	for _, event := range h.events(Accepted) {
		r.Jobs++
		if payloads[event.ID] != event.Payload {
			r.add(LostJob, "%s was accepted as %s, but never committed so", event.Payload, event.ID)
		}
	}
	// Any client may resend such a call.
	for _, event := range h.events(Rejected) {
		if created[event.Payload] {
			r.add(AcceptedTwice, "%s was committed, but %s reported it as not executed", event.Payload, event.Host)
		}
	}
	for _, event := range h.events(Claimed) {
		ran[event.ID] = ran[event.ID] || event.Payload == payloads[event.ID]
	}
	for id := range payloads {
		if !ran[id] || !deleted[id] {
			r.add(LostJob, "%s: reached a worker: %t; finished: %t", id, ran[id], deleted[id])
		}
	}
}

func (r *Result) checkClaims(h History) {
	type claim struct {
		id    string
		token uint64
	}
	committed, received := map[claim]bool{}, map[claim]bool{}
	lastJob, lastOwner := map[uint64]string{}, map[string]uint64{}
	for _, commit := range h.Commits {
		if commit.Owner != 0 {
			committed[claim{commit.ID, commit.Owner}] = true
			lastJob[commit.Owner], lastOwner[commit.ID] = commit.ID, commit.Owner
		}
	}
	for _, event := range h.events(Claimed) {
		r.Claims++
		c := claim{event.ID, event.Run.Token}
		if !committed[c] || received[c] {
			r.add(LostClaim, "%v got %s without a commit of its own", event.Run, event.ID)
		}
		received[c] = true
	}
	// A run that was interrupted in a call misses that one response. The next owner takes the job.
	interrupted := map[uint64]bool{}
	for _, event := range h.events(ClaimCancelled) {
		interrupted[event.Run.Token] = true
	}
	for run, end := range h.ends() {
		interrupted[run.Token] = interrupted[run.Token] || end.Kind == Killed
	}
	for c := range committed {
		if !received[c] && !(interrupted[c.token] && lastJob[c.token] == c.id) {
			r.add(LostClaim, "%s was claimed under token %d, whose worker never got it", c.id, c.token)
		}
	}
	rejected := map[Run]bool{}
	for _, event := range h.Events {
		if event.Kind == Claimed && rejected[event.Run] {
			r.add(LostClaim, "%v got %s after it was told that it does not own the shard", event.Run, event.ID)
		}
		rejected[event.Run] = rejected[event.Run] || event.Kind == ClaimRejected
	}
	for _, event := range h.events(FinishRejected) {
		if lastOwner[event.ID] == event.Run.Token {
			r.add(LostClaim, "%v was told that it does not own %s", event.Run, event.ID)
		}
	}
}

func (r *Result) checkLeaders(h History) {
	direct := map[string]string{}
	for _, event := range h.events(Accepted) {
		direct[event.ID] = event.Host
	}
	var newest uint64
	var replica string
	for _, commit := range h.Commits {
		switch {
		case commit.Deleted:
			continue
		case commit.Leader < newest:
			r.add(DeposedLeader, "leader %d wrote revision %d, after leader %d", commit.Leader, commit.Revision, newest)
			continue
		case commit.Leader > newest:
			r.Leaders++
			newest, replica = commit.Leader, ""
		}
		// A deposed leader that wrote under its successor's token would pass the check above.
		if writer := direct[commit.ID]; writer != "" && commit.Owner == 0 {
			if replica != "" && replica != writer {
				r.add(DeposedLeader, "%s and %s both wrote as leader %d", replica, writer, newest)
			}
			replica = writer
		}
	}
}
