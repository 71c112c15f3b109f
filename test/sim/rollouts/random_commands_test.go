package rollouts

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/test/bundletest"
)

// This file has the commands of a scenario. They run on any voter, and nothing waits for them, so they overlap.

const anyRole = "any"

// promise is what the exit status 0 says: each online machine that the change is for has succeeded with it.
type promise struct {
	isFor func(m *fleet.Member, verdict *api.Verdict) bool
	isIn  func(t *trial, verdict *api.Verdict) bool
}

func (s *scenario) start(env cli.Env, p promise, args ...string) *command {
	via := oneOf(s, s.voters...)
	s.note("via", via.Name, "with the clock off by", env.ClockError, args)
	began := time.Now()
	c := s.startCommand(via, env, append(args, "--json")...)
	c.onExit = func() {
		s.note(args, "exits with", c.status, strings.Join(strings.Fields(c.stdout.String()), " "))
		if c.status == 0 {
			s.checkVerdict(c, began, p)
		}
	}
	return c
}

// name returns the name of a new change.
func (s *scenario) name(kind string) string {
	s.named++
	return fmt.Sprint(kind, "-", s.named)
}

// makeBad makes a change break the hosts of one of the roles.
func (s *scenario) makeBad(name string, roles ...string) {
	role := oneOf(s, roles...)
	s.note(name, "breaks the role", role)
	s.locked(func() { s.breaks[name] = role })
}

// selector returns a random one. It may match no machine, which pacectl refuses.
func (s *scenario) selector() fleet.Selector {
	return oneOf(s, nil, nil, nil, fleet.Selector{staging}, fleet.Selector{production}, fleet.Selector{"role=web"},
		fleet.Selector{staging, oneOf(s, s.voters...).ID()})
}

// aim notes that a change is meant for the machines of a selector, and returns the flags that say so.
func (s *scenario) aim(name, flag string, selector fleet.Selector) (flags []string) {
	s.locked(func() { s.meantFor[name] = append(s.meantFor[name], selector) })
	for word := range strings.FieldsSeq(selector.String()) {
		flags = append(flags, flag+"="+word)
	}
	return flags
}

// startWithEnvironments gives all hosts a bundle, and then gives staging its own bundle and both their own secrets.
func (s *scenario) startWithEnvironments() {
	s.pushFirst()
	s.occupy()
	if s.Seed%8 != 7 {
		s.addLimitedKey()
		s.pushAs(*s.ci, s.goodChange(), fleet.Selector{staging}, 0)
	} else {
		s.pushWith(s.goodChange(), fleet.Selector{staging}, 0)
	}
	s.setSecret("token", s.name("value"), fleet.Selector{staging})
	s.wait(5 * time.Second)
	s.setSecret("key", s.name("value"), fleet.Selector{production})
	if s.random.IntN(2) == 0 {
		s.rest()
		s.moveAndBreak()
	}
	s.runRandomSteps()
}

func (s *scenario) goodChange() change {
	unhealthy := func(h *host) bool { return time.Since(h.since) < 4*time.Second || h.drifted }
	downloads := failsIf(func(h *host) bool { return h.since.Before(h.uplinkAt) }) // as its first step
	c := change{
		name: s.name("bundle"), reboots: s.random.IntN(3) == 0,
		ready: oneOf(s, nil, whenIdle), apply: downloads, check: failsIf(unhealthy),
		video: s.randomVideo(),
	}
	s.addRandomList(&c)
	return c
}

// randomVideo returns the content of a large file, or "". There are only two, so later pushes often share pieces.
func (s *scenario) randomVideo() string {
	if s.random.IntN(2) == 0 {
		return ""
	}
	return bundletest.Random(oneOf[byte](s, 1, 2), randomVideoSize)
}

func (s *scenario) pushRandom() {
	c := s.randomChange()
	s.occupy()
	s.pushWith(c, s.selector(), oneOf(s, 0, 0, 0, 0, 50*time.Second, -50*time.Second, 10*time.Minute, -8*time.Hour))
}

// randomChange returns a change that may break some hosts, in one of several ways.
func (s *scenario) randomChange() change {
	c := s.goodChange()
	hit := func(h *host) bool { return s.breaksRole(c.name, s.record(h).role) }

	switch s.random.IntN(7) {
	case 0:
		s.makeBad(c.name, "web", "db", "", anyRole)
		c.apply = failsIf(hit)
	case 1:
		s.makeBad(c.name, "web", "db", "", anyRole)
		c.check = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) > 8*time.Second })
	case 2: // Only a person gets the machine up again, with its old kernel.
		s.makeBad(c.name, "web", "db", "")
		c.reboots = true
		c.boot = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) < 6*time.Minute })
		c.check = failsIf(hit)
	case 3:
		s.makeBad(c.name, "web", "db", "")
		c.firewall = hit
	case 4:
		if c.list != nil {
			s.makeBad(c.name, "web", "db", "", anyRole)
			s.breakReload(&c)
		}
	}
	return c
}

// pushWith pushes c, whose apply then also fails with a bad label or secret.
func (s *scenario) pushWith(c change, only fleet.Selector, clockError time.Duration) *command {
	return s.pushAs(s.key, c, only, clockError)
}

func (s *scenario) pushAs(key bundletest.Key, c change, only fleet.Selector, clockError time.Duration) *command {
	apply := c.apply
	c.apply = func(h *host) error {
		breaks := func(input string) bool { return s.breaksRole(input, s.record(h).role) }
		if slices.ContainsFunc(h.inputs(), breaks) {
			return errScript
		}
		return apply.run(h)
	}
	args := slices.Concat(s.pushArguments(c), s.aim(c.name, "--only", only), []string{"--repair", "--yes"})
	args = append(args, "--key="+key.File) // The last one counts.
	args = append(args, s.orderFlags(c.name)...)
	return s.start(cli.Env{ClockError: clockError}, s.pushPromise(), args...)
}

// orderFlags returns the order of this seed for a bundle. It leaves out the stages that have no machine now.
func (s *scenario) orderFlags(bundle string) (flags []string) {
	voter := s.voters[0].ID()
	orders := [][]string{
		{staging, "role=db"}, {staging}, nil, {staging, voter}, {"role=db", staging}, nil, {staging, "role=db"},
	}

	var order fleet.Order
	for _, word := range orders[s.Seed%uint64(len(orders))] {
		longer := append(slices.Clip(order), fleet.Stage{Only: fleet.Selector{word}})
		isInIt := func(m fleet.Member) bool { return longer.StageOf(&m) == len(order) }
		if slices.ContainsFunc(slices.Collect(s.view.Members()), isInIt) {
			order = longer
			flags = append(flags, "--order="+word)
		}
	}
	s.locked(func() { s.stagingFirst[bundle] = len(order) > 0 && order[0].Only[0] == staging })
	return flags
}

func (s *scenario) pushPromise() promise {
	return promise{
		isFor: func(m *fleet.Member, verdict *api.Verdict) bool {
			return fmt.Sprint("#", s.view.Rollout().NewestFor(m).Number) == verdict.Change
		},
		isIn: func(t *trial, verdict *api.Verdict) bool {
			var number int
			_, _ = fmt.Sscanf(verdict.Change, "#%d", &number)
			return t.bundle == s.releases[number].Origin.Message
		},
	}
}

// pushLast pushes a good change. Once faults have ended, nothing that happened before may prevent it.
func (s *scenario) pushLast() {
	const recovery = 2 * time.Minute
	last := s.goodChange()
	arrived := func() bool {
		isLast := func(push fleet.Push) bool { return push.Origin.Message == last.name }
		return slices.ContainsFunc(slices.Collect(maps.Values(s.releases)), isLast)
	}

	only := oneOf(s, nil, fleet.Selector{staging, s.voters[0].ID()})
	for s.occupy(); !arrived(); s.wait(5 * time.Second) {
		// Staging may have no machine, and another push may come first.
		mustWork := only == nil && len(s.commands) == 0 && s.calmFor(recovery, s.voters...)
		push := s.pushWith(last, only, 0)
		s.until(time.Hour, func() bool { return push.hasExited() || arrived() })

		if !arrived() && mustWork && s.calmFor(recovery, s.voters...) {
			s.Fatalf("without any fault, a push is refused: %s", &push.stdout)
		}
		only = nil
	}
}

// rollBackRandom undoes the newest push, or signs any earlier one again, good or bad.
func (s *scenario) rollBackRandom() {
	args := []string{"rollback", "--yes", "--key=" + s.key.File, "--soak=" + s.policy.Soak.String()}
	if number := s.random.IntN(len(s.releases) + 1); number > 0 {
		args = append(args, fmt.Sprint(number))
		if s.random.IntN(2) == 0 {
			args = append(args, s.aim(s.releases[number].Origin.Message, "--only", s.selector())...)
		}
	}
	s.start(cli.Env{}, s.pushPromise(), args...)
}

func (s *scenario) setRandomSecret() {
	name := oneOf(s, "password", "token", "key")
	if s.random.IntN(4) == 0 && name != secretInTemplates {
		s.start(cli.Env{}, promise{
			isFor: func(*fleet.Member, *api.Verdict) bool { return true },
			isIn:  func(t *trial, _ *api.Verdict) bool { return t.secrets[name] == "" },
		}, "secret", "remove", name, "--yes")
		return
	}

	value := s.name("value")
	if s.random.IntN(3) == 0 {
		s.makeBad(value, anyRole, anyRole, "web", "db")
	}
	s.setSecretAt(s.clockError(), name, value, s.recipientsOf(name))
}

// secretInTemplates is a secret that every host needs, because its templates fail without it.
const secretInTemplates = "password"

// recipientsOf chooses the machines that get a secret.
func (s *scenario) recipientsOf(secret string) fleet.Selector {
	to := s.selector()
	if secret == secretInTemplates {
		return nil // all
	}
	return to
}

func (s *scenario) setSecret(name, value string, to fleet.Selector) *command {
	return s.setSecretAt(0, name, value, to)
}

func (s *scenario) setSecretAt(clockError time.Duration, name, value string, to fleet.Selector) *command {
	s.note("set the secret", name, "to", value)
	return s.start(cli.Env{Stdin: strings.NewReader(value), ClockError: clockError}, promise{
		isFor: func(m *fleet.Member, _ *api.Verdict) bool { return to.Selects(m) },
		isIn:  func(t *trial, _ *api.Verdict) bool { return t.secrets[name] == value },
	}, append([]string{"secret", "set", name, "--yes", "--key=" + s.key.File}, s.aim(value, "--to", to)...)...)
}

// someMembers returns the ids of a few machines.
func (s *scenario) someMembers(hosts []*host) (ids []string) {
	share := oneOf(s, 0, 0.5, 1)
	first := oneOf(s, hosts...)
	for _, h := range hosts {
		if h == first || (s.random.Float64() < share && s.view.IsMember(h.ID(), h.Key())) {
			ids = append(ids, h.ID())
		}
	}
	return ids
}

// setRandomLabel moves hosts to another push or group, or gives them a label that may be bad.
func (s *scenario) setRandomLabel() {
	switch s.random.IntN(5) {
	case 0:
		s.setLabel("role", oneOf(s, "web", "db"), oneOf(s, s.hosts[len(s.voters):]...).ID())
	case 1:
		value := s.name("rack")
		if s.random.IntN(2) == 0 {
			s.makeBad("rack="+value, anyRole, anyRole, "web", "db")
		}
		s.setLabel("rack", value, s.someMembers(s.hosts)...)
	case 2:
		s.moveAndBreak()
	default:
		s.setLabel("env", oneOf(s, "staging", "staging", "prod", "prod", ""), s.someMembers(s.hosts)...)
	}
}

// moveAndBreak moves a learner to the other environment, and makes that attempt fail. Its revert must then use neither
// the bundle nor the secrets of the environment that it has left.
func (s *scenario) moveAndBreak() {
	id := oneOf(s, s.hosts[len(s.voters):]...).ID()
	env := staging
	if m, _ := s.view.Member(id); m.Labels["env"] == "staging" {
		env = production
	}
	value := s.name("rack")
	s.makeBad("rack="+value, anyRole)
	s.setLabel("rack", value, id, env)
}

// setLabel removes the label if value is empty. The ids may be followed by another KEY=VALUE.
func (s *scenario) setLabel(key, value string, ids ...string) *command {
	edit := key + "=" + value
	if value == "" {
		edit = key + "-"
	}
	return s.start(cli.Env{ClockError: s.clockError()}, promise{
		isFor: func(m *fleet.Member, _ *api.Verdict) bool {
			return slices.Contains(ids, m.ID) && m.Labels[key] == value
		},
		isIn: func(t *trial, _ *api.Verdict) bool { return t.labels[key] == value },
	}, slices.Concat([]string{"label", "--yes", "--key=" + s.key.File}, ids, []string{edit})...)
}

func (s *scenario) applyRandom() {
	if s.apply == nil || s.apply.hasExited() { // A second one would take over machines from the first.
		s.applyOn(s.someMembers(s.hosts)...)
	}
}

func (s *scenario) applyOn(ids ...string) *command {
	began, isNew := time.Now(), s.changeRow()
	s.observe()
	asked := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { // The command skips a host without a push.
		m, _ := s.view.Member(id)
		return s.view.Rollout().NewestFor(&m) == nil
	})
	s.apply = s.start(cli.Env{}, promise{
		isFor: func(m *fleet.Member, _ *api.Verdict) bool { return slices.Contains(asked, m.ID) },
		isIn:  func(t *trial, _ *api.Verdict) bool { return !t.began.Before(began) && isNew(t.values) },
	}, append([]string{"apply"}, ids...)...)
	return s.apply
}
