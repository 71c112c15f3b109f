# A pre-approval is withdrawn and given again. It survives the leader's restart.
seed 1
machines 2
span 1m
0s cut m01
0s boot m00
2s boot m01
10s await m00 m01
20s forget m00 m01
30s await m00 m01
40s crash m00
50s boot m00
