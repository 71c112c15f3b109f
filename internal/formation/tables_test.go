package formation

var allModes = []Mode{Solitary, Pending, Learner, Voter}

var allTriggers = []Trigger{YieldDecided, OwnFleetRecordedMachine, Approved, Rejected, Abandoned, TargetYielded, TargetPendingHere,
	TargetClosed, AskGivenUp, SeatedAsVoter, SeatedAsLearner, OwnRecordForgotten, Left, Recovered, EpochAccepted, DissolvedInto}

type cell struct {
	to      Mode
	effect  Effect
	rebuild bool
}

// wantTransitions is the page's table: per mode and trigger; what is not here is ignored.
var wantTransitions = map[Mode]map[Trigger]cell{
	Solitary: {
		EpochAccepted:           {Learner, EffectArchive, true},
		YieldDecided:            {Pending, EffectRecordTarget, false},
		OwnFleetRecordedMachine: {Voter, EffectNone, false},
	},
	Pending: {
		EpochAccepted:           {Learner, EffectArchive, true},
		Approved:                {Learner, EffectDissolve, true},
		Rejected:                {Solitary, EffectRememberRejection, false},
		Abandoned:               {Solitary, EffectClearTarget, false},
		TargetYielded:           {Pending, EffectRecordTarget, false},
		TargetPendingHere:       {Solitary, EffectClearTarget, false},
		TargetClosed:            {Solitary, EffectClearTarget, false},
		AskGivenUp:              {Solitary, EffectClearTarget, false},
		OwnFleetRecordedMachine: {Voter, EffectClearTarget, false},
	},
	Learner: {
		SeatedAsVoter:      {Voter, EffectAdoptSeat, true},
		OwnRecordForgotten: {Solitary, EffectMintNew, true},
		Left:               {Solitary, EffectMintNew, true},
		Recovered:          {Voter, EffectArchiveEpoch, true},
		EpochAccepted:      {Learner, EffectArchive, true},
		DissolvedInto:      {Pending, EffectMintAndAsk, true},
	},
	Voter: {
		SeatedAsLearner:    {Learner, EffectAdoptSeat, true},
		OwnRecordForgotten: {Solitary, EffectMintNew, true},
		Left:               {Solitary, EffectMintNew, true},
		Recovered:          {Voter, EffectArchiveEpoch, true},
		EpochAccepted:      {Learner, EffectArchive, true},
		DissolvedInto:      {Pending, EffectMintAndAsk, true},
	},
}
